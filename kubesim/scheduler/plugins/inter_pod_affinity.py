"""InterPodAffinity: place a Pod in or away from the topology domains of other Pods. The terms of existing Pods apply to it too.

The table's index counts Pods per row: those that match a term (``Counter``) and those that have one (``Carrier``).

Dimension key: N rows, K asked rows, V values of a topology key (0: absent).
Upstream: plugins/interpodaffinity/{filtering,scoring,plugin}.go.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.counts import Carrier, Counter
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Apart, Attraction, Together
from kubesim.api.memo import make_room
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_ADD,
    ASSIGNED_POD_DELETE,
    ASSIGNED_POD_LABEL,
    NODE_ADD,
    NODE_LABEL,
    POD_LABEL,
    SCORE_MAX,
    SKIP,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    ClusterEvent,
    Handle,
    Hint,
    Normalization,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    always,
)
from kubesim.scheduler.state.affinity_terms import (
    REQUIRED_AFFINITY,
    REQUIRED_ANTI,
    WEIGHTED,
    OwnTerm,
    as_own,
    carried_terms,
)
from kubesim.scheduler.state.arrays import Bools, Ids, Ints, RowsOrAll
from kubesim.scheduler.state.domains import Domains
from kubesim.scheduler.state.pod_facts import NO_LABELS, POD_TERMS, PodInfo
from kubesim.scheduler.state.pod_index import AffinityTerm, PodQuery
from kubesim.types import ReadOnlyObject

AFFINITY, ANTI, EXISTING = 1, 2, 3
REJECTIONS = {
    AFFINITY: Rejection(UNRESOLVABLE, ("node(s) didn't match pod affinity rules",)),
    ANTI: Rejection(UNSCHEDULABLE, ("node(s) didn't match pod anti-affinity rules",)),
    EXISTING: Rejection(UNSCHEDULABLE, ("node(s) didn't satisfy existing pods anti-affinity rules",)),
}
HARD_WEIGHT_DEFAULT = 1
PARSED_MAX = 2048


class OwnTerms(NamedTuple):
    """The incoming Pod's terms with their counters; required affinity has one counter, of the Pods that match all its terms."""

    affinity: tuple[OwnTerm, ...] = ()
    affinity_counter: Counter | None = None
    anti: tuple[tuple[OwnTerm, Counter], ...] = ()
    preferred: tuple[tuple[OwnTerm, Counter], ...] = ()


NO_OWN_TERMS = OwnTerms()


class Required(NamedTuple):
    """The filter's state: the Pod's required terms with their counters, and the anti-affinity of existing Pods against it."""

    pod: PodInfo
    affinity: tuple[OwnTerm, ...]
    affinity_counter: Counter | None
    matches_itself: bool
    anti: tuple[tuple[OwnTerm, Counter], ...]
    carried: tuple[Carrier, ...]
    term_epoch: int  # the index's, when ``carried`` was looked up

    def counted(self) -> Iterable[Counter | Carrier]:
        """Return all counters and carriers that the filter reads."""
        if self.affinity_counter is not None:
            yield self.affinity_counter
        yield from (counter for _, counter in self.anti)
        yield from self.carried


class Weighted(NamedTuple):
    """The score's state: (topology key, weight, counter or carrier) for each term."""

    pod: PodInfo
    parts: tuple[tuple[str, int, Counter | Carrier], ...]


class InterPodAffinity(Plugin):
    """Filters by required terms and scores by preferred ones."""

    name = "InterPodAffinity"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    feature = POD_TERMS
    filter_scope = Scope.CLUSTER
    score_scope = Scope.CLUSTER
    normalization = Normalization.CUSTOM

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        weight = arguments.get("hardPodAffinityWeight")
        self._hard_weight = HARD_WEIGHT_DEFAULT if weight is None else weight
        self._ignores_existing = bool(arguments.get("ignorePreferredTermsOfExistingPods"))
        self._own_terms: dict[Hashable, tuple[OwnTerms, object]] = {}  # by the identity of ``spec.affinity``, which is held
        self._last: tuple[object, object, list[Carrier]] = (None, None, [])  # filter and score look up the same carriers

    def signature(self, pod: PodInfo) -> Hashable:
        own = self._own(pod)
        carried = tuple(carrier.term for carrier in self._carriers(pod))
        if not pod.facts.has_pod_terms:
            return carried or None
        return carried, own, self._matches_itself(own.affinity, pod)

    def _own(self, pod: PodInfo) -> OwnTerms:
        if not pod.facts.has_pod_terms:
            return NO_OWN_TERMS
        affinity = pod.facts.spec["affinity"]
        key = (id(affinity), pod.namespace, self.objects.version("namespaces"), self.table.index_of_pods.generation)
        found = self._own_terms.get(key)
        if found is None:
            make_room(self._own_terms, PARSED_MAX)
            found = self._own_terms[key] = (self._compile(pod), affinity)
        return found[0]

    def _compile(self, pod: PodInfo) -> OwnTerms:
        counter = self.table.index_of_pods.counter
        affinity, anti, preferred = [], [], []
        for carried in pod.facts.terms(pod.namespace):
            self.table.index_of_pods.carrier(carried)  # so that the plan of the first Pod also holds for the next
            term = as_own(carried, self.objects)
            if carried.kind == REQUIRED_AFFINITY:
                affinity.append(term)
            elif carried.kind == REQUIRED_ANTI:
                anti.append((term, counter(PodQuery((term.selector,)))))
            else:
                preferred.append((term, counter(PodQuery((term.selector,)))))
        everyone = counter(PodQuery(tuple(term.selector for term in affinity))) if affinity else None
        return OwnTerms(tuple(affinity), everyone, tuple(anti), tuple(preferred))

    def _carriers(self, pod: PodInfo) -> list[Carrier]:
        """Return the terms of existing Pods that select this one."""
        index = self.table.index_of_pods
        if not index.carriers:
            return []
        version = (index.term_epoch, self.objects.signature_version)
        if self._last[0] is not pod.obj or self._last[1] != version:
            self._last = (pod.obj, version, index.meaning(pod.namespace, pod.labels, self.objects.namespace_labels(pod.namespace)))
        return self._last[2]

    def version(self, state: Any) -> Hashable:
        if isinstance(state, Required):
            return tuple(counted.version for counted in state.counted())
        if isinstance(state, Weighted):
            return tuple(counted.version for _, _, counted in state.parts)
        return None

    def skip_version(self, pod: PodInfo) -> Hashable:
        carried = self._repelling(pod)
        return (self.table.label_epoch, *[carrier.version for carrier in carried]) if carried else None

    def _ids(self, key: str, rows: RowsOrAll = None) -> Ids:
        return self.table.take(self.table.label_column(key).ids_N, rows)

    def _domain_counts(self, key: str, counted: Counter | Carrier) -> Ints:
        """Pods per value of a key, int64 (V,); those on nodes without the key do not count."""
        size = len(self.table.label_column(key).values)
        count_V = np.bincount(self._ids(key), counted.dense(self.table.row_count), size).astype(np.int64)
        count_V[0] = 0
        return count_V

    # ---- filter --------------------------------------------------------------------------------------------------------------

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        affinity, everyone, anti, _ = self._own(pod)
        carried = self._repelling(pod)
        if not affinity and not anti and not any(self._domain_counts(c.term.topology_key, c).any() for c in carried):
            return SKIP
        epoch = self.table.index_of_pods.term_epoch
        return Prepared(Required(pod, affinity, everyone, self._matches_itself(affinity, pod), anti, carried, epoch))

    def _repelling(self, pod: PodInfo) -> tuple[Carrier, ...]:
        """The terms of existing Pods that keep this one away."""
        return tuple(carrier for carrier in self._carriers(pod) if carrier.term.kind == REQUIRED_ANTI)

    def group_filters(self, pod: PodInfo, domains: Domains) -> Sequence[Step]:
        affinity, everyone, anti, _ = self._own(pod)
        steps: list[Step] = []
        for term, counter in anti:
            steps.append(Apart(counter, domains.of_key(term.topology_key)))
        for carrier in self._carriers(pod):
            if carrier.term.kind == REQUIRED_ANTI:
                steps.append(Apart(carrier, domains.of_key(carrier.term.topology_key)))
        if everyone is not None:
            topologies = [domains.of_key(term.topology_key) for term in affinity]
            steps.append(Together(everyone, topologies, self._matches_itself(affinity, pod)))
        return steps

    def _matches_itself(self, terms: tuple[OwnTerm, ...], pod: PodInfo) -> bool:
        return all(term.selector.matches(pod.namespace, pod.labels) for term in terms)

    def filter(self, state: Required, rows: RowsOrAll) -> Ints:
        codes = np.zeros(len(self.table.index(rows)), np.int64)
        for carrier in state.carried:
            codes[self._taken(carrier.term.topology_key, carrier, rows)] = EXISTING
        for term, counter in state.anti:
            codes[self._taken(term.topology_key, counter, rows)] = ANTI
        if state.affinity:
            codes[~self._satisfied(state, rows)] = AFFINITY
        return codes

    def filter_changed(self, state: Required, row: int, before: Any) -> int:
        """Also look up the carriers again, since a Pod added in a trial may bring a new term."""
        epoch = self.table.index_of_pods.term_epoch
        if epoch != state.term_epoch:
            state = state._replace(carried=self._repelling(state.pod), term_epoch=epoch)
        return super().filter_changed(state, row, before)

    def _taken(self, key: str, counted: Counter | Carrier, rows: RowsOrAll) -> Bools:
        return (self._domain_counts(key, counted) > 0)[self._ids(key, rows)]

    def _satisfied(self, state: Required, rows: RowsOrAll) -> Bools:
        assert state.affinity_counter is not None
        labelled = np.ones(len(self.table.index(rows)), bool)
        found = labelled.copy()
        nobody = True
        for term in state.affinity:
            count_V = self._domain_counts(term.topology_key, state.affinity_counter)
            nobody &= not count_V.any()
            ids = self._ids(term.topology_key, rows)
            labelled &= ids != 0
            found &= count_V[ids] > 0
        return labelled & (found | (nobody and state.matches_itself))

    def filter_row(self, state: Required, row: int) -> int:
        labels = self.table.labels[row]
        if state.affinity and not self._satisfied_row(state, labels):
            return AFFINITY
        for term, _ in state.anti:
            if self._plain_matching((term,), term.topology_key, labels.get(term.topology_key)):
                return ANTI
        return EXISTING if any(carried.kind == REQUIRED_ANTI for carried in self._plain_terms(state.pod, labels)) else 0

    def _satisfied_row(self, state: Required, labels: Mapping[str, str]) -> bool:
        if any(term.topology_key not in labels for term in state.affinity):
            return False
        if all(self._plain_matching(state.affinity, t.topology_key, labels[t.topology_key]) for t in state.affinity):
            return True
        rows = list(self.table.node_rows())
        values = {(term.topology_key, self.table.labels[row].get(term.topology_key)) for term in state.affinity for row in rows}
        nobody = not any(value is not None and self._plain_matching(state.affinity, key, value) for key, value in values)
        return nobody and state.matches_itself

    def _plain_matching(self, terms: tuple[OwnTerm, ...], key: str, value: str | None) -> int:
        """Pods in a domain that match all terms, from the objects alone."""
        if value is None:
            return 0
        return sum(
            all(term.selector.matches(pod.namespace, pod.labels) for term in terms)
            for row in self.table.node_rows()
            if self.table.labels[row].get(key) == value
            for pod in self.table.pods[row].values()
        )

    def _plain_terms(self, pod: PodInfo, labels: Mapping[str, str]) -> list[AffinityTerm]:
        """Reference: the terms of existing Pods that select this one on a node with these labels, once per existing Pod."""
        namespace_labels = self.objects.namespace_labels(pod.namespace)
        return [
            term
            for row in self.table.node_rows()
            for other in self.table.pods[row].values()
            for term in carried_terms(other.obj["spec"], other.namespace)
            if term.topology_key in labels
            and self.table.labels[row].get(term.topology_key) == labels[term.topology_key]
            and term.matches(pod.namespace, pod.labels, namespace_labels)
        ]

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTIONS[code]

    # ---- score ---------------------------------------------------------------------------------------------------------------

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Weighted | Skip:
        parts = self._pulls(pod)
        if not any(self._domain_counts(key, counted).any() for key, _, counted in parts):
            return SKIP
        return Weighted(pod, tuple(parts))

    def _pulls(self, pod: PodInfo) -> list[tuple[str, int, Counter | Carrier]]:
        """Return (topology key, weight per Pod, counter or carrier) for each term that adds to the score."""
        preferred = self._own(pod).preferred
        parts: list[tuple[str, int, Counter | Carrier]] = []
        if self._ignores_existing and not preferred:
            return parts
        for term, counter in preferred:
            parts.append((term.topology_key, term.weight, counter))
        for carrier in self._carriers(pod):
            if carrier.term.kind == WEIGHTED:
                parts.append((carrier.term.topology_key, carrier.term.weight, carrier))
            elif carrier.term.kind == REQUIRED_AFFINITY and self._hard_weight > 0:
                parts.append((carrier.term.topology_key, self._hard_weight, carrier))
        return parts

    def group_scores(self, pod: PodInfo, domains: Domains, weight: int) -> Sequence[Step]:
        parts = self._pulls(pod)
        if not parts:
            return ()
        return [Attraction(weight, [(counted, domains.of_key(key), pull) for key, pull, counted in parts])]

    def score(self, state: Weighted, rows: RowsOrAll) -> Ints:
        scores = np.zeros(len(self.table.index(rows)), np.int64)
        for key, weight, counted in state.parts:
            scores += weight * self._domain_counts(key, counted)[self._ids(key, rows)]
        return scores

    def score_row(self, state: Weighted, row: int) -> int:
        labels, pod = self.table.labels[row], state.pod
        total = 0
        for term, _ in self._own(pod).preferred:
            total += term.weight * self._plain_matching((term,), term.topology_key, labels.get(term.topology_key))
        for carried in self._plain_terms(pod, labels):
            total += carried.weight if carried.kind == WEIGHTED else self._hard_weight * (carried.kind == REQUIRED_AFFINITY)
        return total

    def normalize(self, state: Weighted, scores: Ints) -> Ints:
        lowest, highest = int(scores.min()), int(scores.max())
        if highest == lowest:
            return np.zeros_like(scores)
        return (float(SCORE_MAX) * ((scores - lowest).astype(np.float64) / float(highest - lowest))).astype(np.int64)

    # ---- events --------------------------------------------------------------------------------------------------------------

    def events(self) -> Mapping[ClusterEvent, Hint]:
        pods = (ASSIGNED_POD_ADD, ASSIGNED_POD_LABEL, ASSIGNED_POD_DELETE)
        return {**dict.fromkeys(pods, self._hint_for_pod), **dict.fromkeys((NODE_ADD, NODE_LABEL), self._hint_for_node), POD_LABEL: always}

    def _hint_for_pod(self, pod: PodInfo, old: ReadOnlyObject | None, new: ReadOnlyObject | None) -> bool:
        """Queueing hint: a Pod that satisfies this one's affinity appeared, or one that conflicts with it is gone."""
        near, away = _required_terms(pod)
        is_near, was_near = (bool(near) and obj is not None and all(_selects(term, obj) for term in near) for obj in (new, old))
        if old is None or (is_near and not was_near):
            return is_near
        if any(_selects(term, old) for term in away) and not (new is not None and any(_selects(term, new) for term in away)):
            return True
        carried = carried_terms(old["spec"], old["metadata"].get("namespace") or "default") if new is None else ()
        return any(term.kind == REQUIRED_ANTI and _selects(term, pod.obj) for term in carried)

    def _hint_for_node(self, pod: PodInfo, old: ReadOnlyObject | None, new: ReadOnlyObject) -> bool:
        """Queueing hint: a node joined a domain of a required term or left one of anti-affinity, or is new and no affinity is needed.

        As upstream, a new node does not requeue a Pod that only other Pods' anti-affinity blocks; the periodic flush does.
        """
        near, away = _required_terms(pod)
        after = new["metadata"].get("labels") or {}
        if old is None:
            return bool(away) or not near or any(term.topology_key in after for term in near)
        before = old["metadata"].get("labels") or {}
        return any(term.topology_key in after and before.get(term.topology_key) != after[term.topology_key] for term in near) or any(
            term.topology_key in before and after.get(term.topology_key) != before[term.topology_key] for term in away
        )


def _required_terms(pod: PodInfo) -> tuple[list[AffinityTerm], list[AffinityTerm]]:
    """Return a waiting Pod's required affinity terms and its required anti-affinity terms."""
    terms = pod.facts.terms(pod.namespace)
    return [term for term in terms if term.kind == REQUIRED_AFFINITY], [term for term in terms if term.kind == REQUIRED_ANTI]


def _selects(term: AffinityTerm, obj: ReadOnlyObject) -> bool:
    """Return whether a term selects a Pod. As upstream, queueing hints ignore namespace labels."""
    metadata = obj["metadata"]
    return term.matches(metadata.get("namespace") or "default", metadata.get("labels") or NO_LABELS, NO_LABELS)


PLUGIN = InterPodAffinity
