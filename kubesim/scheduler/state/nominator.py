"""Re-export the compiled ``Nominator``, which tracks the pending Pods that have a nominated node."""

from kubesim._core.scheduler.nominator import Nominator

__all__ = ["Nominator"]
