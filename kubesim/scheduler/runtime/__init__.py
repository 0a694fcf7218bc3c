"""A profile's plugins, instantiated and run in numpy: the reference cycle, its decision and its explanation."""

from kubesim.scheduler.runtime.cycle import States
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.node_verdicts import NodeVerdicts

__all__ = ["Framework", "NodeVerdicts", "States"]
