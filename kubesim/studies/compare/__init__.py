"""Run one workload on several variants of a cluster's configuration, and compare their metrics."""
