"""The plugin interface: extension points, their results and checks, and extenders."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.scheduler.runtime.framework")
