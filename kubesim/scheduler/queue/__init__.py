"""The scheduling queue and its queueing hints."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.scheduler.queue.scheduling_queue")
