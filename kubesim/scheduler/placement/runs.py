"""A run is a sequence of consecutive Pods that no plugin can tell apart. Its Pods are placed in one compiled loop, or share a rejection."""

from collections.abc import Container, Sequence

from kubesim.scheduler.framework.contract import UNSIGNABLE, Plugin
from kubesim.scheduler.state.pod_facts import PodInfo


def is_alike(custom: Sequence[Plugin], nominated: Container[str], first: PodInfo, other: PodInfo) -> bool:
    """Return whether ``other`` can join the run of ``first``, given the profile's custom plugins and the uids of nominated Pods."""
    if not first.is_like(other) or first.uid in nominated or other.uid in nominated:
        return False
    # Each custom plugin must give both Pods the same signature, and that signature must not be UNSIGNABLE.
    return all(UNSIGNABLE is not plugin.signature(first) == plugin.signature(other) for plugin in custom)
