"""NodeUnschedulable: a cordoned node takes only Pods that tolerate the taint of that name.

Upstream: plugins/nodeunschedulable/node_unschedulable.go.
"""

from collections.abc import Hashable, Mapping
from typing import Any

import numpy as np

from kubesim.api.memo import make_room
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
    Skip,
)
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.pod_facts import FACTS_MAX, PodInfo
from kubesim.scheduler.state.toleration import UNSCHEDULABLE_TAINT, tolerated
from kubesim.types import Object

REJECTION = Rejection(UNRESOLVABLE, ("node(s) were unschedulable",))


_tolerated: dict[Hashable, bool] = {}  # by the tolerations of ``NodeRules``


def _tolerates(pod: PodInfo) -> bool:
    key = pod.facts.node_rules.tolerations
    if key not in _tolerated:
        make_room(_tolerated, FACTS_MAX)
        _tolerated[key] = tolerated(UNSCHEDULABLE_TAINT, pod.facts.spec.get("tolerations") or ())
    return _tolerated[key]


class NodeUnschedulable(Plugin):
    """Rejects cordoned nodes, unless the Pod tolerates that."""

    name = "NodeUnschedulable"
    extends = frozenset({"preFilter", "filter"})

    def signature(self, pod: PodInfo) -> Hashable:
        return _tolerates(pod)

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return SKIP if _tolerates(pod) else Prepared(None)

    def filter(self, state: Any, rows: RowsOrAll) -> Ints:
        return self.table.take(self.table.unschedulable_N, rows).astype(np.int64)

    def filter_row(self, state: Any, row: int) -> int:
        node = self.table.nodes[row]
        return int(node is not None and bool((node.get("spec") or {}).get("unschedulable")))

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTION

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {NODE_ADD: _is_open, NODE_TAINT: _is_open, POD_TOLERATION: lambda pod, old, new: _tolerates(pod)}


def _is_open(pod: PodInfo, old: Object | None, new: Object) -> bool:
    """Queueing hint: the node accepts the Pod now and did not before."""
    was_closed = old is None or bool((old.get("spec") or {}).get("unschedulable"))
    return was_closed and (not (new.get("spec") or {}).get("unschedulable") or _tolerates(pod))


PLUGIN = NodeUnschedulable
