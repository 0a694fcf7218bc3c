"""Plans the next changes to a StatefulSet's Pods, as a pure function of the set and its Pod index.

The ``PodIndex`` has the set's Pods by ordinal, and sorted lists of ordinals (all, unhealthy, in need of repair, with unchecked
PVCs, by revision), so that ordinals that need nothing can be skipped. Planning has three steps:

1. Create, repair or replace the Pods of the desired ordinals, in ascending order.
2. Delete the condemned Pods, whose ordinals are out of range, in descending order.
3. Update outdated Pods, from the highest ordinal down to the partition.

With OrderedReady, planning stops at the first Pod that needs action or is unavailable. With Parallel, steps 1 and 2 handle all Pods.

Without the feature gate MaxUnavailableStatefulSet, one outdated Pod is replaced, whatever its state, once all Pods above it are updated
and available. With it, outdated Pods that are unavailable are replaced at once, and others while fewer than ``maxUnavailable`` are.

With the strategy Recreate, the three steps wait until all outdated Pods are gone, and these are deleted at once.

Upstream: pkg/controller/statefulset/stateful_set_control.go (updateStatefulSet, processReplica, processCondemned,
updateStatefulSetAfterInvariantEstablished, recreateDeleteAndWait).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from heapq import merge
from itertools import chain, groupby, islice
from operator import itemgetter
from typing import NamedTuple

from kubesim.api.kinds.parts.counts import scaled
from kubesim.controllers.statefulset.pod_index import PodIndex
from kubesim.controllers.statefulset.pods import TERMINAL_PHASES, Features, available_in_ns, first_ordinal, pod_state_of, replicas_of
from kubesim.types import Object


class Plan(NamedTuple):
    """The next changes to a StatefulSet's Pods."""

    create: list[int]  # the ordinals that need a Pod
    delete: list[Object]
    pending: list[Object]  # Pending Pods, whose PVCs may be missing
    repair: list[Object]  # Pods whose identity label, volumes or PVC owner references are wrong
    requeue_ns: int | None  # the delay until a Pod has been ready for ``minReadySeconds``
    update_count: int = 0  # how many Pods at the end of ``delete`` a rolling update is replacing
    is_recreating: bool = False  # whether the strategy Recreate waits for outdated Pods to go


class _Planner:
    """One planning pass, with the arguments of ``plan``. ``process_replica`` and ``process_condemned`` return whether it must stop."""

    def __init__(
        self,
        stateful_set: Object,
        pod_index: PodIndex,
        now_ns: int,
        is_consistent: Callable[[Object], bool],
        may_create: Callable[[int], bool],
    ) -> None:
        spec = stateful_set["spec"]
        self.stateful_set = stateful_set
        self.pod_index = pod_index
        self.now_ns = now_ns
        self.is_consistent = is_consistent
        self.may_create = may_create
        self.start = first_ordinal(stateful_set)
        self.end = self.start + replicas_of(stateful_set)
        self.is_ordered = spec.get("podManagementPolicy", "OrderedReady") == "OrderedReady"
        self.min_ready_seconds = spec.get("minReadySeconds", 0)
        self.plan = Plan(create=[], delete=[], pending=[], repair=[], requeue_ns=None)
        self.requeue_ns: int | None = None

    def ordinals_to_visit(self) -> Iterator[int]:
        """Yield the desired ordinals that may need action, in ascending order. Those after a stop cost nothing."""
        index = self.pod_index
        if self.is_ordered:
            sources = [index.needs_repair, index.unchecked, index.unhealthy, sorted(self.waiting_ordinals())]
        else:  # the Pod that becomes available next decides the requeue delay
            first_waiting = islice((ordinal for ordinal in self.waiting_ordinals() if self.start <= ordinal < self.end), 1)
            sources = [index.needs_repair, index.unchecked, list(first_waiting)]
        in_range = [_between(ordinals, self.start, self.end) for ordinals in sources if ordinals]
        return map(itemgetter(0), groupby(merge(*in_range, self.missing_ordinals()))) if in_range else self.missing_ordinals()

    def waiting_ordinals(self) -> Iterator[int]:
        """Yield the ordinals of the Pods that are ready but not available yet, in the order in which they will be."""
        ready_times = self.pod_index.ready_times
        for position in range(self.pod_index.available_count(self.min_ready_seconds, self.now_ns), len(ready_times)):
            yield ready_times[position][1]

    def missing_ordinals(self) -> Iterator[int]:
        """Yield the desired ordinals that have no Pod, lowest first. Finding each gap takes O(log n)."""
        ordinals = self.pod_index.ordinals
        position, stop = bisect_left(ordinals, self.start), bisect_left(ordinals, self.end)
        expected = self.start
        while position < stop:
            yield from range(expected, ordinals[position])
            # ``ordinals[i] - i`` is the same for all consecutive ordinals, and higher after a gap.
            position = bisect_right(range(stop), ordinals[position] - position, lo=position, key=lambda index: ordinals[index] - index)
            expected = ordinals[position - 1] + 1
        yield from range(expected, self.end)

    def wait_for_availability(self, pod: Object) -> bool:
        """Whether a ready Pod must still wait for ``minReadySeconds``. If so, shorten the requeue delay to the remaining time."""
        wait_ns = available_in_ns(pod, self.min_ready_seconds, self.now_ns)
        if wait_ns:
            self.requeue_ns = wait_ns if self.requeue_ns is None else min(self.requeue_ns, wait_ns)
        return wait_ns != 0

    def process_replica(self, ordinal: int) -> bool:
        """Plan one ordinal in the desired range."""
        pod = self.pod_index.pods.get(ordinal)
        if pod is None:
            if self.may_create(ordinal):
                self.plan.create.append(ordinal)
            return self.is_ordered
        pod_state = pod_state_of(pod)
        phase = pod_state.phase
        if not phase:  # the Pod has no status yet
            return self.is_ordered
        if phase in TERMINAL_PHASES:
            if not pod_state.is_terminating:
                self.plan.delete.append(pod)
            return self.is_ordered
        if phase == "Pending":
            self.plan.pending.append(pod)
        if self.is_ordered and (not pod_state.is_healthy or self.wait_for_availability(pod)):
            return True
        if not self.is_ordered and self.min_ready_seconds:
            self.wait_for_availability(pod)
        if not self.is_consistent(pod):
            self.plan.repair.append(pod)
        return False

    def process_condemned(self, pod: Object, first_unavailable: Object | None) -> bool:
        """Plan one Pod outside the desired range."""
        pod_state = pod_state_of(pod)
        if pod_state.is_terminating:
            return self.is_ordered
        if self.is_ordered and pod is not first_unavailable and (not pod_state.is_running_and_ready or self.wait_for_availability(pod)):
            return True
        self.plan.delete.append(pod)
        return self.is_ordered

    def condemned(self, ordinals: list[int]) -> Iterator[int]:
        """Yield the ordinals of a sorted list that are outside the desired range, highest first."""
        above, below = range(bisect_left(ordinals, self.end), len(ordinals)), range(bisect_left(ordinals, self.start))
        return map(ordinals.__getitem__, chain(reversed(above), reversed(below)))

    def process_all_condemned(self) -> bool:
        """Plan the Pods outside the desired range."""
        index = self.pod_index
        for ordinal in sorted({*self.condemned(index.unchecked), *self.condemned(index.needs_repair)}, reverse=True):
            if not self.is_consistent(index.pods[ordinal]):
                self.plan.repair.append(index.pods[ordinal])
        # With OrderedReady, all Pods in the desired range are available at this point.
        unavailable = [*index.unhealthy[:1], *self.waiting_ordinals()] if self.is_ordered else ()
        first_unavailable = index.pods[min(unavailable)] if unavailable else None
        return any(self.process_condemned(index.pods[ordinal], first_unavailable) for ordinal in self.condemned(index.ordinals))

    def recreation(self, update_revision: str) -> Plan | None:
        """Return the plan that deletes all outdated Pods, or None if all are gone."""
        index = self.pod_index
        outdated = sorted(chain(*(ordinals for revision, ordinals in index.by_revision.items() if revision != update_revision)))
        unhealthy = (pod_state_of(index.pods[ordinal]) for ordinal in index.unhealthy)  # these include the terminating ones
        if not outdated and not any(each.phase and each.revision != update_revision for each in unhealthy):
            return None
        in_order = chain(_between(outdated, self.start, self.end), self.condemned(outdated))
        return self.plan._replace(delete=[index.pods[ordinal] for ordinal in in_order], is_recreating=True)

    def run(self, update_revision: str, features: Features) -> Plan:
        """Run the pass and return the plan."""
        strategy = self.stateful_set["spec"].get("updateStrategy") or {}
        if strategy.get("type") == "Recreate" and (recreation := self.recreation(update_revision)):
            return recreation
        for ordinal in self.ordinals_to_visit():
            if self.process_replica(ordinal):
                return self.finish()
        ordinals = self.pod_index.ordinals
        if ordinals and (ordinals[0] < self.start or ordinals[-1] >= self.end) and self.process_all_condemned():
            return self.finish()
        outdated_lists = [ordinals for revision, ordinals in self.pod_index.by_revision.items() if revision != update_revision]
        if strategy.get("type") == "OnDelete" or not any(outdated_lists):
            return self.finish()
        rolling = strategy.get("rollingUpdate") or {}
        lowest = self.start + rolling.get("partition", 0)
        outdated = merge(*(_descending(ordinals, lowest, self.end) for ordinals in outdated_lists), reverse=True)
        if features.has_max_unavailable:
            counted = range(min(lowest, self.end) if features.limits_above_partition else self.start, self.end)
            chosen = self.within_budget(outdated, outdated_lists, lowest, counted, rolling.get("maxUnavailable", 1))
        else:
            chosen = [ordinal for ordinal in islice(outdated, 1) if self.are_available_above(ordinal)]
        updated = [pod for pod in map(self.pod_index.pods.__getitem__, chosen) if pod not in self.plan.delete]
        self.plan.delete.extend(updated)
        return self.finish(len(updated))

    def within_budget(
        self, outdated: Iterator[int], outdated_lists: list[list[int]], lowest: int, counted: range, limit: int | str
    ) -> list[int]:
        """Choose among the ``outdated`` ordinals, highest first: all that are unavailable, and then as many as may become so.

        ``limit`` is ``maxUnavailable``, which applies to the ``counted`` ordinals.
        """
        index = self.pod_index
        unavailable = {ordinal for ordinal in chain(index.unhealthy, self.waiting_ordinals()) if ordinal in counted}
        missing_count = len(counted) - (bisect_left(index.ordinals, counted.stop) - bisect_left(index.ordinals, counted.start))
        budget = max(scaled(limit, len(counted), round_up=False), 1) - len(unavailable) - missing_count
        updatable = [ordinal for ordinal in unavailable if ordinal >= lowest]
        broken = [ordinal for ordinals in outdated_lists for ordinal in updatable if _has(ordinals, ordinal)]
        available = (ordinal for ordinal in outdated if ordinal not in unavailable)
        return [*sorted(broken, reverse=True), *islice(available, max(budget, 0))]

    def are_available_above(self, ordinal: int) -> bool:
        """Whether every desired ordinal above ``ordinal`` has an available Pod."""
        present, unhealthy = self.pod_index.ordinals, self.pod_index.unhealthy
        has_missing = bisect_left(present, self.end) - bisect_right(present, ordinal) < self.end - 1 - ordinal
        if has_missing:
            return False
        has_unhealthy = bisect_right(unhealthy, ordinal) < bisect_left(unhealthy, self.end)
        if has_unhealthy:
            return False
        return not any(ordinal < each < self.end for each in self.waiting_ordinals())

    def finish(self, update_count: int = 0) -> Plan:
        """Return the finished plan."""
        return Plan(self.plan.create, self.plan.delete, self.plan.pending, self.plan.repair, self.requeue_ns, update_count)


def _between(ordinals: list[int], start: int, end: int) -> Iterator[int]:
    """Yield the ordinals of a sorted list from ``start`` up to ``end``."""
    return map(ordinals.__getitem__, range(bisect_left(ordinals, start), bisect_left(ordinals, end)))


def _descending(ordinals: list[int], start: int, end: int) -> Iterator[int]:
    """Like ``_between``, highest first."""
    return map(ordinals.__getitem__, reversed(range(bisect_left(ordinals, start), bisect_left(ordinals, end))))


def _has(ordinals: list[int], ordinal: int) -> bool:
    return bisect_left(ordinals, ordinal) < bisect_right(ordinals, ordinal)


def plan(
    stateful_set: Object,
    pod_index: PodIndex,
    update_revision: str,
    now_ns: int,
    is_consistent: Callable[[Object], bool],
    may_create: Callable[[int], bool],
    features: Features,
) -> Plan:
    """Plan the next changes to a StatefulSet's Pods.

    ``is_consistent(pod)`` checks a Pod's identity, volumes and PVC owners.
    ``may_create(ordinal)`` checks that no previous Pod still owns its PVCs.
    """
    return _Planner(stateful_set, pod_index, now_ns, is_consistent, may_create).run(update_revision, features)
