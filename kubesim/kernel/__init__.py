"""The discrete-event simulation kernel, which is independent of Kubernetes.

It provides virtual time, the event queue, named streams of seeded random numbers, a simulated network, and ``Trace``, a hash of a run's
history that shows whether two runs were identical.
"""

from kubesim._lazy import lazy_exports

__getattr__, __dir__, __all__ = lazy_exports(__name__)  # most runs need no network
