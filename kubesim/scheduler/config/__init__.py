"""The scheduler's configuration: its profiles, and the code that reads and validates a KubeSchedulerConfiguration."""
