"""Unchanged operators as controllers of a cluster: kopf in lockstep with the virtual clock, and any program as a process."""
