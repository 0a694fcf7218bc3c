"""The scheduler plugin NodeUnschedulable: a cordoned node accepts only Pods that tolerate the taint ``node.kubernetes.io/unschedulable``.

``filter`` checks many rows at once and ``filter_row`` checks one; both give 1 for a rejected node and 0 otherwise. ``pod.facts`` is the
Pod's parsed spec.

Upstream: plugins/nodeunschedulable/node_unschedulable.go.
"""

from collections.abc import Hashable, Mapping
from typing import Any

import numpy as np

from kubesim.api.memo import evict_if_full, module_cache
from kubesim.scheduler.framework.contract import (
    NODE_ADD,
    NODE_TAINT,
    POD_TOLERATION,
    SKIP,
    UNRESOLVABLE,
    ClusterEvent,
    Hint,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
)
from kubesim.scheduler.state import SPEC_CACHE_ENTRIES_MAX, UNSCHEDULABLE_TAINT, Ints, PodInfo, RowsOrAll, tolerated
from kubesim.types import Object

REJECTION = Rejection(UNRESOLVABLE, ("node(s) were unschedulable",))


_tolerates_cache: dict[Hashable, bool] = module_cache()  # keyed by a Pod's tolerations


def _tolerates_cordon(pod: PodInfo) -> bool:
    key = pod.facts.node_rules.tolerations
    if key not in _tolerates_cache:
        evict_if_full(_tolerates_cache, SPEC_CACHE_ENTRIES_MAX)
        _tolerates_cache[key] = tolerated(UNSCHEDULABLE_TAINT, pod.facts.spec.get("tolerations") or ())
    return _tolerates_cache[key]


class NodeUnschedulable(Plugin):
    """Rejects cordoned nodes, unless the Pod tolerates that."""

    name = "NodeUnschedulable"
    extends = frozenset({"preFilter", "filter"})  # the extension points that it implements
    filter_scope = Scope.NODE

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the cache key of a Pod: Pods with equal signatures share their filter results."""
        return _tolerates_cordon(pod)

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return SKIP if _tolerates_cordon(pod) else Prepared(state=None)

    def filter(self, state: Any, rows: RowsOrAll) -> Ints:
        # ``unschedulable_N`` has one flag per row, and ``take`` selects the given rows from it.
        return self.table.take(self.table.unschedulable_N, rows).astype(np.int64)

    def filter_row(self, state: Any, row: int) -> int:
        node = self.table.nodes[row]
        return int(node is not None and bool((node.get("spec") or {}).get("unschedulable")))

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTION

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {NODE_ADD: _hint_for_node, NODE_TAINT: _hint_for_node, POD_TOLERATION: lambda pod, old, new: _tolerates_cordon(pod)}


def _hint_for_node(pod: PodInfo, old: Object | None, new: Object) -> bool:
    """Queueing hint: the node accepts the Pod now and did not before."""
    was_unavailable = old is None or bool((old.get("spec") or {}).get("unschedulable"))
    return was_unavailable and (not (new.get("spec") or {}).get("unschedulable") or _tolerates_cordon(pod))


PLUGIN = NodeUnschedulable
