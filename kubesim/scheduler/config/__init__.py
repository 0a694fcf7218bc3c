"""Profiles, and the reader of KubeSchedulerConfiguration."""
