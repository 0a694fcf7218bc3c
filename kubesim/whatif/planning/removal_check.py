"""Check by simulation whether some nodes can be removed from a cluster, and if not, find the nodes to blame. ``shrinking.py`` uses this.

A removal fails if a PodDisruptionBudget blocks the drain, if a workload or Service suffers lasting harm, or if it uses up *spare capacity*:
what the user wants left free, as headroom or to survive the loss of a node or zone.
"""

from typing import NamedTuple

from kubesim.api.meta import key_of
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.whatif.findings import HARMS
from kubesim.whatif.impact import Impact, ImpactTracker
from kubesim.whatif.isolation import run_until_idle
from kubesim.whatif.planning.spare import SpareCapacity
from kubesim.whatif.pods import is_replaceable, node_of
from kubesim.whatif.upgrades import STALL_TIMEOUT_NS, drain_until_stalled

NEEDED_AS_SPARE = "it is part of the spare capacity"


class Failure(NamedTuple):
    """A failed removal. ``reasons`` is keyed by the nodes to blame. If ``lacks_capacity``, keeping only some of them may be enough.

    If it ``is_for_later``, the running Pods can do without these nodes, but a hook or later work that had run on them cannot.
    """

    reasons: dict[str, str]
    lacks_capacity: bool
    is_for_later: bool = False


class RemovalCheck:
    """Compares a cluster after a removal with its state at the time of construction. ``movable`` has the Pods to evict, by node."""

    def __init__(self, cluster: Cluster, movable: dict[str, list[Object]], spare: SpareCapacity) -> None:
        self._cluster = cluster
        self._movable = movable
        self._spare = spare
        self._tracker = ImpactTracker(cluster)
        self._initial_shortage = spare.simulated(cluster)  # the spare capacity that is already missing; it must not increase

    def remove(self, names: list[str]) -> Failure | None:
        """Drain and delete nodes for good, so call it on a copy of the cluster. Return the harm that this does, or None."""
        cluster = self._cluster
        blocked = drain_until_stalled(cluster, names).blocked  # Pod key -> the PodDisruptionBudgets that refuse its eviction
        if not blocked:
            for name in names:
                cluster.remove_node(name)
            run_until_idle(cluster, STALL_TIMEOUT_NS)
        impact = self._tracker.impact()
        pods = [pod for name in names for pod in self._movable[name]]
        lacks_capacity = bool(impact.pending)
        if blocked and not lacks_capacity:  # otherwise the budgets may only be waiting for the pending Pods
            return Failure(_refusals_by_node(pods, blocked), lacks_capacity)
        harms = self._lasting_harms(impact, names)
        if not harms:
            keeps_spare = self._spare.simulated(cluster).is_within(self._initial_shortage)
            return None if keeps_spare else _blame_all(names, NEEDED_AS_SPARE)
        if reasons := self._harms_by_node(pods, harms):
            return Failure(reasons, lacks_capacity)
        return _blame_all(names, next(iter(harms.values())))

    def _lasting_harms(self, impact: Impact, removed: list[str]) -> dict[str, str]:
        """Return a message for each workload or Service that does not recover, or that loses work by preemption on a node that stays."""
        harms = {each.subject: f"{each.subject}: {each.message}" for each in impact.findings if HARMS[each.kind].lasts}
        for name in impact.readiness:  # each workload that has changed
            for pod in self._tracker.comparison.workloads[name].gone():
                if node_of(pod) not in removed and not is_replaceable(pod):
                    harms[name] = f"Pod {key_of(pod)} would be preempted"
        return harms

    def _harms_by_node(self, pods: list[Object], harms: dict[str, str]) -> dict[str, str]:
        """Return a message for each node on which one of ``pods`` belongs to a harmed workload or Service."""
        reasons: dict[str, str] = {}
        for pod in pods:
            workload = self._tracker.comparison.name_of(pod)
            for subject in (workload, *self._tracker.services.selecting(pod)):
                if subject in harms:
                    reasons.setdefault(node_of(pod), harms[subject])
        return reasons


def _refusals_by_node(pods: list[Object], blocked: dict[str, list[str]]) -> dict[str, str]:
    """Return a message for each node on which one of ``pods`` could not be evicted."""
    refused = [pod for pod in pods if key_of(pod) in blocked]
    return {node_of(pod): f"{', '.join(blocked[key_of(pod)])} refuses to evict {key_of(pod)}" for pod in refused}


def _blame_all(names: list[str], reason: str) -> Failure:
    """Return a failure that no particular node has caused. Keeping only some of them may be enough."""
    return Failure(dict.fromkeys(names, reason), lacks_capacity=True)
