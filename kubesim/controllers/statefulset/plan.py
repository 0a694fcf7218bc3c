"""Plans the next changes to a StatefulSet's Pods, as a pure function of the set and its Pod index.

It visits the desired ordinals in ascending order, then the condemned (out-of-range) ones in descending order, then updates from the highest
ordinal down to the partition. OrderedReady stops at the first Pod that needs action or is unavailable. Parallel handles all at once, except
that updates go one by one. Ordinals that need nothing are skipped.

The MaxUnavailableStatefulSet gate is off: an outdated Pod is replaced, whatever its state, once all Pods above it are updated and
available.

Upstream: pkg/controller/statefulset/stateful_set_control.go (updateStatefulSet, processReplica, processCondemned,
updateStatefulSetAfterInvariantEstablished).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from typing import NamedTuple

from kubesim.controllers.statefulset.pods import ENDED, available_in_ns, member_of, replicas_of, start_of
from kubesim.controllers.statefulset.roster import Roster
from kubesim.types import Object


class Plan(NamedTuple):
    """The ordinals to create, and the Pods to delete, to check for missing PVCs (``unclaimed``) and to repair (``mend``).

    ``is_update`` means that the last Pod in ``delete`` is being replaced by a rolling update.
    """

    create: list[int]
    delete: list[Object]
    unclaimed: list[Object]
    mend: list[Object]
    requeue_ns: int | None
    is_update: bool = False


class _Pass:
    """One planning pass. Each ``step_*`` method returns whether the pass must stop."""

    def __init__(
        self, stateful_set: Object, roster: Roster, now_ns: int, is_mended: Callable[[Object], bool], may_create: Callable[[int], bool]
    ) -> None:
        spec = stateful_set["spec"]
        self.set = stateful_set
        self.roster = roster
        self.now_ns = now_ns
        self.is_mended = is_mended
        self.may_create = may_create
        self.start = start_of(stateful_set)
        self.end = self.start + replicas_of(stateful_set)
        self.monotonic = spec.get("podManagementPolicy", "OrderedReady") == "OrderedReady"
        self.min_ready_seconds = spec.get("minReadySeconds", 0)
        self.plan = Plan([], [], [], [], None)
        self.requeue_ns: int | None = None

    def wanted(self) -> Iterable[int]:
        """Return the desired ordinals that may need action, in ascending order. Missing ones are generated lazily."""
        if self.min_ready_seconds or self.set["spec"].get("volumeClaimTemplates"):
            return range(self.start, self.end)  # PVCs and availability can change without a Pod event
        restless = set(self.within(self.roster.broken))
        if self.monotonic:
            restless.update(self.within(self.roster.unhealthy))
        return merge(sorted(restless), self.missing())

    def within(self, ordinals: list[int]) -> list[int]:
        """Return the ordinals of a sorted list that are in the desired range."""
        return ordinals[bisect_left(ordinals, self.start) : bisect_left(ordinals, self.end)]

    def missing(self) -> Iterator[int]:
        """The wanted ordinals without a Pod, the lowest first. O(log n) up to the first."""
        ordinals = self.roster.ordinals
        first, stop = bisect_left(ordinals, self.start), bisect_left(ordinals, self.end)
        shift = self.start - first  # before the first gap, ordinals[i] == i + shift
        gap = bisect_left(range(stop), True, first, key=lambda place: ordinals[place] != place + shift)
        expected = gap + shift
        for place in range(gap, stop):
            yield from range(expected, ordinals[place])
            expected = ordinals[place] + 1
        yield from range(expected, self.end)

    def wait_for_availability(self, pod: Object) -> bool:
        """Whether a ready Pod has to wait for ``minReadySeconds``; remember for how long."""
        wait_ns = available_in_ns(pod, self.min_ready_seconds, self.now_ns)
        if wait_ns:
            self.requeue_ns = wait_ns if self.requeue_ns is None else min(self.requeue_ns, wait_ns)
        return wait_ns != 0

    def step_replica(self, ordinal: int) -> bool:
        """Plan one ordinal in the desired range."""
        pod = self.roster.pods.get(ordinal)
        if pod is None:
            if self.may_create(ordinal):
                self.plan.create.append(ordinal)
            return self.monotonic
        member = member_of(pod)
        phase = member.phase
        if not phase:
            return self.monotonic
        if phase in ENDED:
            if not member.is_terminating:
                self.plan.delete.append(pod)
            return self.monotonic
        if phase == "Pending":
            self.plan.unclaimed.append(pod)
        if self.monotonic and (not member.is_healthy or self.wait_for_availability(pod)):
            return True
        if not self.monotonic and self.min_ready_seconds:
            self.wait_for_availability(pod)
        if not self.is_mended(pod):
            self.plan.mend.append(pod)
        return False

    def step_condemned(self, pod: Object, first_unavailable: Object | None) -> bool:
        """Plan one Pod outside the desired range."""
        member = member_of(pod)
        if member.is_terminating:
            return self.monotonic
        if self.monotonic and pod is not first_unavailable and (not member.is_running_and_ready or self.wait_for_availability(pod)):
            return True
        self.plan.delete.append(pod)
        return self.monotonic

    def condemned(self) -> Sequence[Object]:
        """The Pods that are not wanted any more, the highest ordinal first."""
        ordinals = self.roster.ordinals
        above, below = ordinals[bisect_left(ordinals, self.end) :], ordinals[: bisect_left(ordinals, self.start)]
        return [self.roster.pods[ordinal] for ordinal in (*reversed(above), *reversed(below))]

    def run(self, update_revision: str) -> Plan:
        """The whole pass."""
        for ordinal in self.wanted():
            if self.step_replica(ordinal):
                return self.done()
        condemned = self.condemned()
        for pod in condemned:
            if not self.is_mended(pod):
                self.plan.mend.append(pod)
        # With OrderedReady the wanted ones are all healthy by now.
        first_unavailable = next((pod for pod in reversed(condemned) if not self.is_available(pod)), None)
        for pod in condemned:
            if self.step_condemned(pod, first_unavailable):
                return self.done()
        outdated = self.outdated(update_revision)
        if outdated is None or outdated in self.plan.delete:
            return self.done()
        self.plan.delete.append(outdated)
        return self.done(is_update=True)

    def outdated(self, update_revision: str) -> Object | None:
        """Return the highest outdated Pod if all Pods above it are available, else None. O(log n) without minReadySeconds."""
        strategy = self.set["spec"].get("updateStrategy") or {}
        if strategy.get("type") == "OnDelete":
            return None
        lowest = self.start + (strategy.get("rollingUpdate") or {}).get("partition", 0)
        lists = [ordinals for revision, ordinals in self.roster.by_revision.items() if revision != update_revision]
        highest = max((ordinals[place - 1] for ordinals in lists if (place := bisect_left(ordinals, self.end))), default=-1)
        return self.roster.pods[highest] if highest >= lowest and self.are_available_above(highest) else None

    def are_available_above(self, ordinal: int) -> bool:
        """Whether all wanted ordinals above one have an available Pod."""
        present, unhealthy = self.roster.ordinals, self.roster.unhealthy
        above = present[bisect_right(present, ordinal) : bisect_left(present, self.end)]
        if len(above) < self.end - 1 - ordinal or bisect_right(unhealthy, ordinal) < bisect_left(unhealthy, self.end):
            return False
        return not self.min_ready_seconds or all(self.is_available(self.roster.pods[each]) for each in above)

    def is_available(self, pod: Object) -> bool:
        """Whether a Pod has been ready for ``minReadySeconds`` and is not terminating."""
        return member_of(pod).is_healthy and available_in_ns(pod, self.min_ready_seconds, self.now_ns) == 0

    def done(self, is_update: bool = False) -> Plan:
        """Return the finished plan."""
        return self.plan._replace(requeue_ns=self.requeue_ns, is_update=is_update)


def plan(
    stateful_set: Object,
    roster: Roster,
    update_revision: str,
    now_ns: int,
    is_mended: Callable[[Object], bool],
    may_create: Callable[[int], bool],
) -> Plan:
    """Plan the next changes to a StatefulSet's Pods.

    ``is_mended(pod)`` checks a Pod's identity and PVC owners. ``may_create(ordinal)`` checks that no previous Pod still owns its PVCs.
    """
    return _Pass(stateful_set, roster, now_ns, is_mended, may_create).run(update_revision)
