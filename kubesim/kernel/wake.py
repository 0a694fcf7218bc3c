"""Re-export ``Wakeup``, which coalesces many notifications into one call.

A ``Wakeup`` wraps a function, and runs it once after any number of ``set()`` calls. Every informer, queue and watch has one, so for speed
it is implemented in Cython, next to the simulation's event queue.
"""

from kubesim._core.kernel.event_queue import Wakeup

__all__ = ["Wakeup"]
