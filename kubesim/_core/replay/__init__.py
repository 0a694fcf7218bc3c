"""The compiled parts of a replay, which runs the jobs of a workload trace through the scheduler."""
