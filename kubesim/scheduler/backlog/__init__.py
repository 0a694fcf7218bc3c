"""The backlog screen: proves cheaply that retrying an unschedulable Pod would fail, so that the queue can skip the attempt."""

from kubesim.scheduler.backlog.screen import BacklogScreen

__all__ = ["BacklogScreen"]
