"""Decide whether two Pods belong to the same *run*: a sequence of consecutive Pods that look identical to every scheduler plugin.

The scheduler saves work on a run. It places all of its Pods in one compiled loop, and reuses the rejection of one for the others. A
plugin's *signature* of a Pod is the part of the Pod that the plugin reads, or ``UNSIGNABLE`` if its results must not be reused.
"""

from collections.abc import Container, Sequence

from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin
from kubesim.scheduler.state import PodInfo


def is_alike(custom: Sequence[Plugin], nominated: Container[str], first: PodInfo, other: PodInfo) -> bool:
    """Return whether ``other`` can join the run of ``first``, given the profile's custom plugins and the uids of nominated Pods."""
    if not first.is_equivalent(other) or first.uid in nominated or other.uid in nominated:
        return False
    for plugin in custom:
        signature = plugin.signature(first)
        if signature is UNSIGNABLE or signature != plugin.signature(other):
            return False
    return True
