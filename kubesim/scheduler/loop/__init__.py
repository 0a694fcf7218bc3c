"""The scheduler's main loop: pop a Pod from the queue, let the scheduling engine choose a node, and then bind or requeue the Pod."""

from functools import partial

from kubesim._moved import forward
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop

# For backward compatibility, the other names of ``scheduling_loop`` can also be imported from this package.
__getattr__ = partial(forward, "kubesim.scheduler.loop.scheduling_loop")

__all__ = ["SchedulingLoop"]
