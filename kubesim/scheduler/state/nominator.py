"""The Pods that are nominated to a node. The class is compiled."""

from kubesim._core.scheduler.nominator import Nominator

__all__ = ["Nominator"]
