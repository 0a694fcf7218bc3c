"""The scheduler's main loop: pop a Pod from the queue, let the scheduling engine choose a node, and then bind or requeue the Pod."""

from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop

__all__ = ["SchedulingLoop"]
