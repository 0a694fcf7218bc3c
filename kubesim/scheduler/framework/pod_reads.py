"""The views through which a plugin reads a Pod. This module re-exports ``kubesim/_core/scheduler/pod_views.pyx``."""

from kubesim._core.scheduler.pod_views import Reads, View

__all__ = ["Reads", "View"]
