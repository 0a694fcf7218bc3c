"""Re-export the compiled scheduler cache, which holds the bound and the assumed Pods."""

from kubesim._core.scheduler.cache import Cache

__all__ = ["Cache"]
