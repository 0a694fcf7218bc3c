"""Runs: consecutive Pods that no plugin can tell apart. They are placed in one compiled loop, or share one rejection."""

from collections.abc import Container, Sequence

from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin
from kubesim.scheduler.state.pod_facts import PodInfo


def is_alike(custom: Sequence[Plugin], nominated: Container[str], first: PodInfo, other: PodInfo) -> bool:
    """Whether a Pod may follow the first one of a run, given the profile's custom plugins and the uids of nominated Pods."""
    if not first.is_like(other) or first.uid in nominated or other.uid in nominated:
        return False
    return all(UNSIGNABLE is not plugin.signature(first) == plugin.signature(other) for plugin in custom)
