"""Run the filters for one node while Pods are added to it or removed from it.

Upstream clones NodeInfo and the cycle state (the AddPod and RemovePod hooks). Here the node table itself is changed inside
``NodeTable.trial``, so plugins need no hooks.

Upstream: pkg/scheduler/framework/runtime/framework.go (RunFilterPluginsWithNominatedPods).
"""

from typing import Any

import numpy as np

from kubesim.api.selectors import selector_of
from kubesim.scheduler.framework.contract import Scope
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state.affinity_terms import REQUIRED_ANTI, WEIGHTED
from kubesim.scheduler.state.nominator import Nominator
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.spread_constraints import HARD, compiled

VOLUME_FILTERS = ("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone")


class NodeCheck:
    """The filters of a Pod on one row. Create it with a fresh state, and use it inside ``table.trial(row)``."""

    def __init__(self, state: SignatureState, row: int, nominator: Nominator, pod: PodInfo) -> None:
        self._filters = state.filters
        self._table = state.table
        self._row = row
        self._rows = np.array([row], np.int64)
        self._name: str = state.table.names[row] or ""
        self._nominated = nominator.before(pod, self._name) if len(nominator) else []
        self._before: list[Any] = [
            plugin.row_counts(kept, row) if plugin.filter_scope is Scope.CLUSTER else None for plugin, kept in state.filters
        ]
        self._is_changed = False

    def add(self, info: PodInfo) -> None:
        """Put a Pod on the row."""
        self._is_changed = True
        self._table.add_pod(info, self._name)

    def remove(self, info: PodInfo) -> None:
        """Take a Pod off the row."""
        self._is_changed = True
        self._table.remove_pod(info)

    def rejection(self) -> tuple[int, int] | None:
        """Return (filter index, code) of the first rejection, or None. Filters run with the nominated Pods, then without."""
        if self._nominated:
            added = [pod.copy() for pod in self._nominated]
            for pod in added:
                self.add(pod)
            found = self._first()
            for pod in reversed(added):
                self.remove(pod)
            if found is not None:
                return found
        return self._first()

    def _first(self) -> tuple[int, int] | None:
        for index, (plugin, state) in enumerate(self._filters):
            if plugin.filter_scope is Scope.CLUSTER and self._is_changed:
                code = plugin.filter_changed(state, self._row, self._before[index])
            else:
                code = int(plugin.filter(state, self._rows)[0])
            if code:
                return index, code
        return None


def entangled_rows(state: SignatureState, pod: PodInfo, nominator: Nominator) -> list[int] | None:
    """The rows with a nominated Pod that may matter to this Pod's filters by more than its requests. O(nominated Pods).

    None if a filter reads other Pods in a way that is not known here.
    """
    if state.reads_only_amounts:
        return []
    spread = compiled(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, pod.labels)
    known = ("NodeResourcesFit", "NodePorts", "InterPodAffinity", *VOLUME_FILTERS, *(("PodTopologySpread",) if spread else ()))
    reading = [plugin for plugin, _ in state.filters if plugin.filter_scope is not Scope.NODE]
    if any(plugin.name not in known or plugin in state.framework.custom for plugin in reading):
        return None
    selectors = [selector_of(constraint.requirements) for constraint in spread]
    selectors += [selector_of(term.requirements) for term in pod.facts.terms(pod.namespace) if term.kind != WEIGHTED]

    def matters(other: PodInfo) -> bool:
        if (pod.facts.host_ports and other.facts.host_ports) or (pod.facts.volume_count and other.facts.volume_count):
            return True
        terms = other.facts.terms(other.namespace)
        repels = any(term.kind == REQUIRED_ANTI and selector_of(term.requirements).matches(pod.labels) for term in terms)
        return repels or any(selector.matches(other.labels) for selector in selectors)

    return [state.table.find(name) for name in nominator.nodes() if any(map(matters, nominator.on(name)))]
