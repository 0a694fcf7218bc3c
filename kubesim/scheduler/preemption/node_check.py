"""Run a Pod's filters on one node while other Pods are added to it or removed from it, for preemption and nominated Pods.

Upstream clones NodeInfo and the cycle state, and calls the AddPod and RemovePod hooks. Here the node's row in the node table is changed
inside ``NodeTable.trial``, which restores it afterwards, so plugins need no hooks.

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
from kubesim.scheduler.state.spread_constraints import HARD, compile_constraints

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
        self._counts_before: list[Any] = [
            plugin.row_counts(plugin_state, row) if plugin.filter_scope is Scope.CLUSTER else None for plugin, plugin_state in state.filters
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
            found = self._first_rejection()
            for pod in reversed(added):
                self.remove(pod)
            if found is not None:
                return found
        return self._first_rejection()

    def _first_rejection(self) -> tuple[int, int] | None:
        for index, (plugin, state) in enumerate(self._filters):
            if plugin.filter_scope is Scope.CLUSTER and self._is_changed:
                code = plugin.filter_changed(state, self._row, self._counts_before[index])
            else:
                code = int(plugin.filter(state, self._rows)[0])
            if code:
                return index, code
        return None


def entangled_rows(state: SignatureState, pod: PodInfo, nominator: Nominator) -> list[int] | None:
    """Return the rows with a nominated Pod that may affect this Pod's filters other than through its resource requests.

        Such rows are called entangled, and need a ``NodeCheck``.
    Return None, meaning any row, if a filter reads other Pods in a way that this function does not model. O(nominated Pods).
    """
    if state.reads_only_resource_totals:
        return []
    spread = compile_constraints(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, pod.labels)
    understood = ("NodeResourcesFit", "NodePorts", "InterPodAffinity", *VOLUME_FILTERS, *(("PodTopologySpread",) if spread else ()))
    pod_readers = [plugin for plugin, _ in state.filters if plugin.filter_scope is not Scope.NODE]
    if any(plugin.name not in understood or plugin in state.framework.custom for plugin in pod_readers):
        return None
    selectors = [selector_of(constraint.requirements) for constraint in spread]
    selectors += [selector_of(term.requirements) for term in pod.facts.terms(pod.namespace) if term.kind != WEIGHTED]

    def matters(other: PodInfo) -> bool:
        if (pod.facts.host_ports and other.facts.host_ports) or (pod.facts.volume_count and other.facts.volume_count):
            return True
        terms = other.facts.terms(other.namespace)
        has_anti_affinity = any(term.kind == REQUIRED_ANTI and selector_of(term.requirements).matches(pod.labels) for term in terms)
        return has_anti_affinity or any(selector.matches(other.labels) for selector in selectors)

    return [state.table.find(name) for name in nominator.nodes() if any(map(matters, nominator.on(name)))]
