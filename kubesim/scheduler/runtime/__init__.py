"""Instantiate the plugins of a scheduler profile, and run them on numpy arrays.

This is the reference implementation of the scheduling cycle, with which the compiled one must agree. The package also defines the result of
a cycle, and explains how it came about.
"""

from kubesim.scheduler.runtime.node_verdicts import NodeVerdicts

__all__ = ["NodeVerdicts"]
