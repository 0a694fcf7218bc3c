"""Victims of preemption in a cluster with PodGroups. A group whose ``disruptionMode`` is ``all`` is one victim, on all of its nodes.

A Pod has the priority of its group, or it would not have been scheduled.

Upstream: pkg/scheduler/framework/preemption/{types,util}.go.
"""

from collections.abc import Callable, Iterable, Iterator

from kubesim.scheduler.preemption.candidates import DisruptionBudgets, Victim
from kubesim.scheduler.state import Gangs, Objects, PodInfo


class GroupVictims:
    """Finds and ranks victims. ``placed_pod`` returns the bound or assumed Pod with a uid, or None."""

    def __init__(self, gangs: Gangs, objects: Objects, placed_pod: Callable[[str], PodInfo | None]) -> None:
        self._gangs, self._objects, self._placed_pod = gangs, objects, placed_pod

    def rows(self) -> list[int]:
        """Return the rows that have a Pod of some group."""
        return [info.row for gang in self._gangs.by_name.values() for info in self._placed(gang.members)]

    def order(self, pods: Iterable[PodInfo], priority: int) -> list[Victim]:
        """Return the victims that include one of ``pods`` below ``priority``, in the order in which preemption tries to spare them."""
        units: dict[str, tuple[PodInfo, ...]] = {}  # by the key of the group, or the uid of a single Pod
        for info in pods:
            if info.facts.priority >= priority:
                continue
            key = f"{info.namespace}/{info.facts.group}"
            if not self._is_disrupted_together(key):
                units[info.uid] = (info,)
            elif key not in units:
                units[key] = tuple(self._placed(self._gangs.of(info).members))
        budgets = DisruptionBudgets(self._objects)
        allowed: dict[str, int] = {}  # the disruptions that each budget still allows
        victims = []
        for unit in sorted(units.values(), key=_importance):
            violation_count = sum(budgets.violates(info, allowed) for info in unit)
            victims.append(Victim(unit, violation_count))
        return sorted(victims, key=lambda victim: not victim.violation_count)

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
