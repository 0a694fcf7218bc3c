"""``Wakeup`` coalesces many notifications into one call.

Its function runs once after any number of ``set()`` calls. Every informer, queue and watch has one, so it is compiled with the event queue.
"""

from kubesim._core.kernel.event_queue import Wakeup

__all__ = ["Wakeup"]
