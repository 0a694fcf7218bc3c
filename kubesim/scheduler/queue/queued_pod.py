"""The entries of the scheduling queue, single Pods and cohorts of screened Pods, and the places where they can be."""

from kubesim._core.scheduler.waiting import ACTIVE, BACKOFF, ERROR_BACKOFF, GATED, GONE, IN_FLIGHT, PARKED, WAITING, Cohort, QueuedPod

__all__ = ["ACTIVE", "BACKOFF", "ERROR_BACKOFF", "GATED", "GONE", "IN_FLIGHT", "PARKED", "WAITING", "Cohort", "QueuedPod"]
