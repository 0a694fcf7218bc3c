"""TaintToleration: NoSchedule and NoExecute taints reject, PreferNoSchedule taints cost score.

Nodes share few distinct sets of taints, so each set is judged once and looked up per row.

Upstream: plugins/tainttoleration/taint_toleration.go.
"""

from collections.abc import Callable, Hashable, Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.api.memo import make_room
from kubesim.scheduler.framework.contract import (
    NODE_ADD,
    NODE_TAINT,
    POD_TOLERATION,
    UNRESOLVABLE,
    ClusterEvent,
    Hint,
    Normalization,
    Plugin,
    Prepared,
    Rejection,
    Skip,
    always,
)
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.pod_facts import FACTS_MAX, PodInfo
from kubesim.scheduler.state.toleration import (
    NO_EXECUTE,
    NO_SCHEDULE,
    PREFER_NO_SCHEDULE,
    Taint,
    Toleration,
    first_untolerated,
    tolerated,
)
from kubesim.types import Object

REJECTION = Rejection(UNRESOLVABLE, ("node(s) had untolerated taint(s)",))
REJECTING = (NO_SCHEDULE, NO_EXECUTE)


class Tolerations(NamedTuple):
    """A Pod's tolerations, and those that count for PreferNoSchedule (of that effect, or of any)."""

    every: tuple[Toleration, ...]
    preferring: tuple[Toleration, ...]

    def code(self, taints: tuple[Taint, ...]) -> int:
        """0 when nothing rejects."""
        return int(first_untolerated(taints, self.every, REJECTING) is not None)

    def intolerable_count(self, taints: tuple[Taint, ...]) -> int:
        """How many PreferNoSchedule taints are not tolerated."""
        return sum(taint[2] == PREFER_NO_SCHEDULE and not tolerated(taint, self.preferring) for taint in taints)


_known: dict[Hashable, Tolerations] = {}  # by the tolerations of ``NodeRules``: a replay builds a spec only when it is read


def _tolerations(pod: PodInfo) -> Tolerations:
    key = pod.facts.node_rules.tolerations
    if key not in _known:
        make_room(_known, FACTS_MAX)
        every = tuple(pod.facts.spec.get("tolerations") or ())
        _known[key] = Tolerations(every, tuple(t for t in every if (t.get("effect") or PREFER_NO_SCHEDULE) == PREFER_NO_SCHEDULE))
    return _known[key]


def taints_of(node: Object) -> tuple[Taint, ...]:
    """A node's taints as the table keeps them."""
    taints = (node.get("spec") or {}).get("taints") or ()
    return tuple((taint["key"], taint.get("value") or "", taint["effect"]) for taint in taints)


class TaintToleration(Plugin):
    """Filters and scores nodes by the taints that the Pod does not tolerate."""

    name = "TaintToleration"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    normalization = Normalization.REVERSED

    def signature(self, pod: PodInfo) -> Hashable:
        return pod.facts.node_rules.tolerations

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(_tolerations(pod))

    def filter(self, state: Tolerations, rows: RowsOrAll) -> Ints:
        return self._by_set(state.code, rows)

    def filter_row(self, state: Tolerations, row: int) -> int:
        node = self.table.nodes[row]
        return state.code(taints_of(node)) if node is not None else 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTION

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Tolerations:
        return _tolerations(pod)

    def score(self, state: Tolerations, rows: RowsOrAll) -> Ints:
        return self._by_set(state.intolerable_count, rows)

    def score_row(self, state: Tolerations, row: int) -> int:
        node = self.table.nodes[row]
        return state.intolerable_count(taints_of(node)) if node is not None else 0

    def _by_set(self, judge: Callable[[tuple[Taint, ...]], int], rows: RowsOrAll) -> Ints:
        """Evaluate only the taint sets in use. Taints with timestamps in their values leave many unused ones behind."""
        sets, ids = self.table.taint_sets, self.table.take(self.table.taint_set_N, rows)
        judged = np.bincount(ids, minlength=1)
        for number in judged.nonzero()[0].tolist():
            judged[number] = judge(sets[number])
        return judged[ids]

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {NODE_ADD: _is_tolerated, NODE_TAINT: _is_tolerated, POD_TOLERATION: always}


def _is_tolerated(pod: PodInfo, old: Object | None, new: Object) -> bool:
    """Queueing hint: the Pod tolerates the node's taints now and did not before."""
    tolerations = _tolerations(pod)
    if old is not None and not tolerations.code(taints_of(old)):
        return False
    return not tolerations.code(taints_of(new))


PLUGIN = TaintToleration
