"""Victims of preemption in a cluster with PodGroups. A group whose ``disruptionMode`` is ``all`` is one victim, on all of its nodes.

A Pod has the priority of its group, or it would not have been scheduled.

Upstream: pkg/scheduler/framework/preemption/{types,util}.go.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from kubesim.scheduler.preemption.candidates import DisruptionBudgets, Victim
from kubesim.scheduler.state import Gangs, Objects, PodInfo


class Unit(NamedTuple):
    """Pods that are evicted or spared together."""

    pods: tuple[PodInfo, ...]
    importance: tuple[int, bool, int, int]
    is_group: bool


class GroupVictims:
    """Finds and ranks victims. ``placed_pod`` returns the bound or assumed Pod with a uid, or None."""

    def __init__(self, gangs: Gangs, objects: Objects, budgets: DisruptionBudgets, placed_pod: Callable[[str], PodInfo | None]) -> None:
        self._gangs, self._objects, self._budgets, self._placed_pod = gangs, objects, budgets, placed_pod
        self._units: dict[str, Unit] = {}  # the groups that this search has met, by their key

    def begin_search(self) -> int:
        """Forget the groups' Pods, which may have changed. Return a number that grows when a PodGroup changes."""
        self._units.clear()
        return self._objects.version("podgroups")

    def order(self, pods: Iterable[PodInfo], priority: int) -> list[Victim]:
        """Return the victims that include one of ``pods`` below ``priority``, in the order in which preemption tries to spare them."""
        units = dict(self._unit_of(info) for info in pods if info.facts.priority < priority)
        budgets = self._budgets
        allowed: dict[str, int] = {}  # the disruptions that each budget still allows
        victims = []
        for unit in sorted(units.values(), key=lambda unit: unit.importance):
            violation_count = sum(budgets.violates(info, allowed) for info in unit.pods) if budgets.exist() else 0
            victims.append(Victim(unit.pods, violation_count, unit.is_group))
        return sorted(victims, key=lambda victim: not victim.violation_count)

    def _unit_of(self, info: PodInfo) -> tuple[str, Unit]:
        """Return the key of a Pod's group or else its uid, and the Pods that would be evicted with it."""
        key = f"{info.namespace}/{info.facts.group}"
        if not self._is_disrupted_together(key):
            return info.uid, Unit((info,), _importance((info,)), is_group=False)
        if key not in self._units:
            members = tuple(self._placed(self._gangs.of(info).members))
            self._units[key] = Unit(members, _importance(members), is_group=True)
        return key, self._units[key]

    def _is_disrupted_together(self, key: str) -> bool:
        group = self._objects.get("podgroups", key)
        return group is not None and "all" in (group["spec"].get("disruptionMode") or ())

    def _placed(self, uids: Iterable[str]) -> Iterator[PodInfo]:
        return filter(None, map(self._placed_pod, uids))


def _importance(pods: tuple[PodInfo, ...]) -> tuple[int, bool, int, int]:
    """Sort the more important victim first: higher priority, member of a group, more Pods, earlier start."""
    facts = pods[0].facts
    earliest_start = min(info.start_sort_key() for info in pods)
    return -facts.priority, not facts.group, -len(pods), earliest_start
