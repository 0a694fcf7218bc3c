"""Runs: consecutive Pods that no plugin can tell apart. They are placed in one compiled loop, or share one rejection."""

from collections.abc import Container, Sequence

from kubesim.scheduler.contract import UNSIGNABLE, Plugin
from kubesim.scheduler.pod_facts import PodInfo


def is_alike(custom: Sequence[Plugin], nominated: Container[str], first: PodInfo, other: PodInfo) -> bool:
    """Whether a Pod may follow the first one of a run, given the profile's custom plugins and the uids of nominated Pods."""
    if other.facts is not first.facts or other.namespace != first.namespace or other.node_name != first.node_name:
        return False
    mine, its = first.obj["metadata"], other.obj["metadata"]
    if its.get("labels") != mine.get("labels") or its.get("ownerReferences") != mine.get("ownerReferences"):
        return False
    for pod in (first, other):
        status = pod.obj.get("status")
        if pod.uid in nominated or "deletionTimestamp" in pod.obj["metadata"] or (status and status.get("nominatedNodeName")):
            return False
    return not custom or _have_one_signature(custom, first, other)


def _have_one_signature(plugins: Sequence[Plugin], first: PodInfo, other: PodInfo) -> bool:
    return all(UNSIGNABLE is not plugin.signature(first) == plugin.signature(other) for plugin in plugins)
