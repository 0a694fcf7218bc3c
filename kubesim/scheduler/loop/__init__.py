"""The loop around the engine: pop a Pod, choose a node, then bind or requeue it."""

from functools import partial

from kubesim._moved import forward
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop

__getattr__ = partial(forward, "kubesim.scheduler.loop.scheduling_loop")

__all__ = ["SchedulingLoop"]
