"""The scheduling queue and its queueing hints."""

from functools import partial

from kubesim._moved import forward

# This package used to be a single module. Its names, now in ``scheduling_queue``, can still be imported from here.
__getattr__ = partial(forward, "kubesim.scheduler.queue.scheduling_queue")
