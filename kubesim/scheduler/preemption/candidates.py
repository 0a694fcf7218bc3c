"""Preemption candidates: the lower-priority victims on each node, and the criteria for choosing among nodes.

A ``PodInfo`` is the scheduler's record of a Pod. Its ``facts`` are the parsed spec, and ``start_sort_key()`` orders Pods by start time.

Upstream: pkg/scheduler/framework/preemption/preemption.go, plugins/defaultpreemption/default_preemption.go.
"""

from collections.abc import Iterable
from typing import NamedTuple

from kubesim._core.scheduler.changes import ChangeLog
from kubesim._core.scheduler.reprieve import VICTIM_PRIORITY_OFFSET
from kubesim.api.conditions import get_condition
from kubesim.scheduler.framework.contract import Rejection
from kubesim.scheduler.state import Objects, PodInfo, key_of
from kubesim.types import Object

BUDGETS = "poddisruptionbudgets"


class Candidate(NamedTuple):
    """A node where the Pod would fit after evicting ``victims``, which are sorted most important first.

    ``row`` is the node's index in the node table. ``violation_count`` is how many of the evictions violate a PodDisruptionBudget.
    """

    row: int
    node_name: str
    victims: "tuple[PodInfo, ...]"
    violation_count: int

    def ranking_key(self) -> tuple[int, int, int, int, int]:
        """The sort key, lowest first: PDB violations, highest victim priority, priority sum, victim count, negated start time."""
        highest_priority = self.victims[0].facts.priority
        priority_sum = sum(info.facts.priority + VICTIM_PRIORITY_OFFSET for info in self.victims)
        earliest_start = min(info.start_sort_key() for info in self.victims if info.facts.priority == highest_priority)
        return self.violation_count, highest_priority, priority_sum, len(self.victims), -earliest_start


class Victim(NamedTuple):
    """Pods that are evicted or spared together, and how many of those evictions would violate a PodDisruptionBudget."""

    pods: "tuple[PodInfo, ...]"
    violation_count: int
    is_group: bool = False  # a whole PodGroup, which may have Pods on several nodes


NO_VICTIMS = Rejection("UnschedulableAndUnresolvable", ("No preemption victims found for incoming pod",))


class DisruptionBudgets:
    """The PodDisruptionBudgets, as preemption reads them."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def exist(self) -> bool:
        """Return whether there is any budget."""
        return bool(self._objects.selectors[BUDGETS].selectors)

    def order(self, pods: list[PodInfo]) -> tuple[list[PodInfo], int]:
        """Move the Pods whose eviction would violate a PodDisruptionBudget to the front. Return the new list and the number of such Pods.

        Preemption tries to reprieve (spare) the Pods in this order.
        """
        allowed: dict[str, int] = {}  # the disruptions that each budget still allows
        violating: list[PodInfo] = []
        others: list[PodInfo] = []
        for info in pods:
            (violating if self.violates(info, allowed) else others).append(info)
        return violating + others, len(violating)

    def violates(self, info: PodInfo, allowed: dict[str, int]) -> bool:
        """Charge the Pod's eviction to each budget that selects it, and return whether that exceeds one."""
        counts_empty = self._objects.empty_selectors_select_all
        if not (info.labels or counts_empty):
            return False
        budgets = self._objects.selectors[BUDGETS]
        violates = False
        for key in self._selecting(info):
            status = (self._objects.get(BUDGETS, key) or {}).get("status") or {}
            is_charged = counts_empty if budgets.selectors[key].is_empty else bool(info.labels)
            if is_charged and info.name not in (status.get("disruptedPods") or ()):
                allowed[key] = allowed.get(key, status.get("disruptionsAllowed") or 0) - 1
                violates |= allowed[key] < 0
        return violates

    def _selecting(self, info: PodInfo) -> Iterable[str]:
        return self._objects.selectors[BUDGETS].selecting(info.namespace, info.labels)


class TrackedBudgets(DisruptionBudgets):
    """Tells a cache of victims what a change of a budget outdates.

    Attributes:
        log: The rows with a Pod that was charged to a budget whose status has changed since.
    """

    def __init__(self, objects: Objects) -> None:
        super().__init__(objects)
        self._version = 0
        self.log = ChangeLog()
        self._charged_rows: dict[str, set[int]] = {}  # by the key of the budget
        objects.observers.setdefault(BUDGETS, []).append(self._on_budget)

    def version(self) -> int:
        """Return a number that grows when a budget is added or removed, or gets another spec. That outdates all rows."""
        return self._version

    def _selecting(self, info: PodInfo) -> Iterable[str]:
        keys = super()._selecting(info)
        if info.row >= 0:
            for key in keys:
                self._charged_rows.setdefault(key, set()).add(info.row)
        return keys

    def _on_budget(self, old: Object | None, new: Object | None) -> None:
        if old is None or new is None or old.get("spec") != new.get("spec"):
            self._version += 1
            self._charged_rows.clear()
        else:
            self.log.extend(self._charged_rows.pop(key_of(BUDGETS, new), ()))


def importance(info: PodInfo) -> tuple[int, int]:
    """Return a key that sorts the more important Pod first: higher priority, then earlier start."""
    return -info.facts.priority, info.start_sort_key()


def reprieve_order(on_node: Iterable[PodInfo], priority: int, objects: Objects) -> tuple[list[PodInfo], int]:
    """Return the Pods below ``priority`` in the order in which preemption tries to spare them, and how many would violate a budget."""
    pods = sorted((info for info in on_node if info.facts.priority < priority), key=importance)
    budgets = DisruptionBudgets(objects)
    return budgets.order(pods) if budgets.exist() else (pods, 0)


def awaits_victims(pod: PodInfo, on_node: Iterable[PodInfo]) -> bool:
    """Return whether a preempted Pod of lower priority than ``pod`` is still terminating on a node.

    If ``pod`` is nominated to that node, it waits for these victims instead of preempting again.
    """
    return any(other.facts.priority < pod.facts.priority and is_terminating_by_preemption(other) for other in on_node)


def is_terminating_by_preemption(info: PodInfo) -> bool:
    """Whether the scheduler is evicting the Pod already."""
    if not info.is_terminating:
        return False
    disruption = get_condition(info.obj, "DisruptionTarget") or {}
    return disruption.get("status") == "True" and disruption.get("reason") == "PreemptionByScheduler"
