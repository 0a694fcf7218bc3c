"""Instantiate a profile's plugins and run them in numpy: the reference scheduling cycle, its result and its explanation."""

from kubesim.scheduler.runtime.cycle import SignatureStateCache
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.node_verdicts import NodeVerdicts

__all__ = ["Framework", "NodeVerdicts", "SignatureStateCache"]
