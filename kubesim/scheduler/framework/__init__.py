"""The scheduler's plugin interface: extension points, their results and checks, and extenders."""

from functools import partial

from kubesim._moved import forward

# For compatibility, the names in ``runtime/framework.py`` can also be imported from this package.
__getattr__ = partial(forward, "kubesim.scheduler.runtime.framework")
