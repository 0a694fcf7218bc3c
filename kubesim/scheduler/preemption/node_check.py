"""Run a Pod's filters on one node while other Pods are added to it or removed from it, for preemption and nominated Pods.

Upstream clones NodeInfo and the cycle state, and calls the AddPod and RemovePod hooks. Here the node's row in the node table is changed
inside ``NodeTable.trial``, which restores it afterwards, so plugins need no hooks.

``pod.facts`` is a Pod's parsed spec. A ``SignatureState`` is the counterpart of the cycle state: its ``filters`` are pairs of a filter
plugin and its PreFilter result.

Upstream: pkg/scheduler/framework/runtime/framework.go (RunFilterPluginsWithNominatedPods).
"""

from collections.abc import Iterable
from typing import Any

import numpy as np

from kubesim._core.scheduler.nominator import Nominator
from kubesim.api.selectors import Selector, selector_of
from kubesim.scheduler.framework.contract import Scope
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state import HARD, PREFERRED_TERM, REQUIRED_ANTI_AFFINITY, PodInfo, compile_constraints

VOLUME_FILTERS = ("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone")


class NodeCheck:
    """Runs the filters of one Pod on one row. ``state`` must be up to date. Use the object inside ``table.trial(row)``."""

    def __init__(self, state: SignatureState, row: int, nominator: Nominator, pod: PodInfo) -> None:
        self._filters = state.filters
        self._table = state.table
        self._row = row
        self._rows = np.array([row], np.int64)
        self._node_name: str = state.table.names[row] or ""
        # The Pods that are nominated for this node and have at least this Pod's priority.
        self._nominated = nominator.nominated_ahead_of(pod, self._node_name) if len(nominator) else []
        # A filter with the scope CLUSTER also depends on other nodes. It needs the row's original counts to compute the effect of a change.
        self._original_row_counts: list[Any] = [
            plugin.row_counts(plugin_state, row) if plugin.filter_scope is Scope.CLUSTER else None for plugin, plugin_state in state.filters
        ]
        self._is_changed = False

    def add(self, *pods: PodInfo) -> None:
        """Put Pods on the row."""
        self._is_changed = True
        for info in pods:
            self._table.add_pod(info, self._node_name)

    def remove(self, *pods: PodInfo) -> None:
        """Take Pods off the row."""
        self._is_changed = True
        for info in pods:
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
                code = plugin.filter_changed(state, self._row, self._original_row_counts[index])
            else:
                code = int(plugin.filter(state, self._rows)[0])
            if code:
                return index, code
        return None


def fit_position(state: SignatureState) -> int:
    """Return the index of NodeResourcesFit if no earlier filter reads Pods, and otherwise -1.

    Up to that filter, only the requests of other Pods can change a node's verdict.
    """
    for index, (plugin, _) in enumerate(state.filters):
        if plugin.filter_scope is not Scope.NODE:
            return index if [each for each, _, _ in state.filter_kernels] == [plugin] else -1
    return -1


def filtering_selectors(pods: Iterable[PodInfo]) -> list[Selector]:
    """Return the distinct label selectors of some Pods' hard spread constraints and required terms."""
    requirements = []
    for pod in pods:
        spread = compile_constraints(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, pod.labels)
        requirements += [constraint.requirements for constraint in spread]
        requirements += [term.requirements for term in pod.facts.terms(pod.namespace) if term.kind != PREFERRED_TERM]
    return list(map(selector_of, dict.fromkeys(requirements)))


def interfering_rows(state: SignatureState, pod: PodInfo, nominator: Nominator, rows: list[int]) -> list[int] | None:
    """Return those of ``rows`` with a nominated Pod that may affect this Pod's filters other than through its resource requests.

    Such rows need a ``NodeCheck``. Return None, meaning that any row may be affected, if a filter reads other Pods in a way that this
    function does not model.
    """
    if state.reads_only_resource_totals:
        return []
    if not state.filter_kernels:  # not even the requests can be checked without the Pods
        return None
    spread = compile_constraints(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, pod.labels)
    modelled = ("NodeResourcesFit", "NodePorts", "InterPodAffinity", *VOLUME_FILTERS, *(("PodTopologySpread",) if spread else ()))
    pod_reading_plugins = [plugin for plugin, _ in state.filters if plugin.filter_scope is not Scope.NODE]
    if any(plugin.name not in modelled or plugin in state.framework.user_code.not_built_in for plugin in pod_reading_plugins):
        return None
    selectors = filtering_selectors([pod])
    port_numbers = {number for _, _, number in pod.facts.host_ports}

    def may_affect_pod(other: PodInfo) -> bool:
        if any(number in port_numbers for _, _, number in other.facts.host_ports) or (pod.facts.volume_count and other.facts.volume_count):
            return True
        terms = other.facts.terms(other.namespace)
        has_anti_affinity = any(
            term.kind == REQUIRED_ANTI_AFFINITY and selector_of(term.requirements).matches(pod.labels) for term in terms
        )
        return has_anti_affinity or any(selector.matches(other.labels) for selector in selectors)

    names = state.table.names
    return [row for row in rows if any(map(may_affect_pod, nominator.on(names[row] or "")))] if nominator else []
