"""NodeAffinity: a node must match the Pod's ``nodeSelector`` and required node affinity. Matching preferred terms raises its score.

The profile's ``addedAffinity`` applies to every Pod, and is checked first. ``pod.facts`` is the Pod's parsed spec. ``filter`` and ``score``
handle many rows at once; ``filter_row`` and ``score_row`` handle one.

Upstream: plugins/nodeaffinity/node_affinity.go.
"""

from collections.abc import Hashable, Mapping
from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import (
    NODE_ADD,
    NODE_LABEL,
    SKIP,
    UNRESOLVABLE,
    ClusterEvent,
    Handle,
    Hint,
    Normalization,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
)
from kubesim.scheduler.state import (
    NAME_FIELD,
    REQUIRED,
    Ints,
    PodInfo,
    Preferred,
    Required,
    RowsOrAll,
    Term,
    compile_terms,
    preferred_of,
    term_matches,
    term_matches_rows,
)
from kubesim.types import Object

POD_MISMATCH, ADDED_MISMATCH = 1, 2  # the filter's reason codes
REJECTIONS = {
    POD_MISMATCH: Rejection(UNRESOLVABLE, ("node(s) didn't match Pod's node affinity/selector",)),
    ADDED_MISMATCH: Rejection(UNRESOLVABLE, ("node(s) didn't match scheduler-enforced node affinity",)),
}
CONFLICT = Rejection(UNRESOLVABLE, ("pod affinity terms conflict",))


class NodeAffinity(Plugin):
    """Filters by ``nodeSelector`` and required node affinity, and scores by preferred terms."""

    name = "NodeAffinity"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    filter_scope = score_scope = Scope.NODE
    normalization = Normalization.BY_MAX

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        added = arguments.get("addedAffinity") or {}
        self.added_required = Required(labels=(), terms=compile_terms(added.get(REQUIRED)))
        self._added_preferred = preferred_of(added)

    def signature(self, pod: PodInfo) -> Hashable:
        return pod.facts.node_rules.required, pod.facts.node_rules.preferred

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        required = pod.facts.node_rules.required
        if not required.labels and required.terms is None and self.added_required.terms is None:
            return SKIP
        names = _node_names(required.terms)
        if names is not None and not names:
            return CONFLICT
        return Prepared(state=required, node_names=names)  # ``filter`` receives the state

    def filter(self, state: Required, rows: RowsOrAll) -> Ints:
        codes = np.where(state.match_rows(self.table, rows), 0, POD_MISMATCH)
        if self.added_required.terms is not None:
            codes = np.where(self.added_required.match_rows(self.table, rows), codes, ADDED_MISMATCH)
        return codes.astype(np.int64)

    def filter_row(self, state: Required, row: int) -> int:
        labels, name = self.table.labels[row], self.table.names[row] or ""
        if self.added_required.terms is not None and not self.added_required.match(labels, name):
            return ADDED_MISMATCH
        return 0 if state.match(labels, name) else POD_MISMATCH

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTIONS[code]

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Preferred | Skip:
        return (*self._added_preferred, *pod.facts.node_rules.preferred) or SKIP

    def score(self, state: Preferred, rows: RowsOrAll) -> Ints:
        scores = self.table.zeros(rows)
        for weight, term in state:
            scores += weight * term_matches_rows(term, self.table, rows)
        return scores

    def score_row(self, state: Preferred, row: int) -> int:
        labels, name = self.table.labels[row], self.table.names[row] or ""
        return sum(weight for weight, term in state if term_matches(term, labels, name))

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {NODE_ADD: self._hint_for_node, NODE_LABEL: self._hint_for_node}

    def _hint_for_node(self, pod: PodInfo, old: Object | None, new: Object) -> bool:
        """Queueing hint: the node matches now and did not before."""
        required = pod.facts.node_rules.required
        return self._matches(required, new) and not (old is not None and self._matches(required, old))

    def _matches(self, required: Required, node: Object) -> bool:
        labels, name = node["metadata"].get("labels") or {}, node["metadata"]["name"]
        return self.added_required.match(labels, name) and required.match(labels, name)


def _node_names(terms: tuple[Term, ...] | None) -> frozenset[str] | None:
    """Return the only node names that can match, or None unless every term selects by name. The set is empty if the terms conflict."""
    if not terms:
        return None
    union: frozenset[str] = frozenset()
    for term in terms:
        named = [frozenset(each.values) for each in term if each.is_field and each.key == NAME_FIELD and each.operator == "In"]
        if not named:
            return None
        union |= frozenset.intersection(*named)
    return union


PLUGIN = NodeAffinity
