"""Batch queues in front of the scheduler: they hold the jobs of a trace back, and release them in order and within quotas."""
