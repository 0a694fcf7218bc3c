"""Re-export the entries of the scheduling queue, and the constants that say in which part of the queue an entry is.

A ``QueuedPod`` is one Pod. A ``Cohort`` is a group of unschedulable Pods that moves through the queue as one entry.
"""

from kubesim._core.scheduler.waiting import ACTIVE, BACKOFF, ERROR_BACKOFF, GATED, GONE, IN_FLIGHT, PARKED, WAITING, Cohort, QueuedPod

__all__ = ["ACTIVE", "BACKOFF", "ERROR_BACKOFF", "GATED", "GONE", "IN_FLIGHT", "PARKED", "WAITING", "Cohort", "QueuedPod"]
