"""Skip scheduling retries that are certain to fail.

The backlog is the set of unschedulable Pods that wait in the scheduler's queue. ``BacklogScreen`` proves cheaply that retrying such a Pod
would fail, so that the queue can skip the attempt.
"""

from kubesim.scheduler.backlog.gangs import PendingGang
from kubesim.scheduler.backlog.screen import BacklogScreen

__all__ = ["BacklogScreen", "PendingGang"]
