"""The Pods that have a node, bound or assumed. The class is compiled."""

from kubesim._core.scheduler.cache import Cache

__all__ = ["Cache"]
