"""The Pods of each PodGroup (``spec.schedulingGroup``), called a gang here, and which of them are bound or assumed.

The scheduler registers the Pods that it observes, and the GangScheduling plugin marks the Pods that it reserves as placed. Pods without a
group are not tracked.

Upstream: pkg/scheduler/backend/podgroupmanager.
"""

from collections.abc import Callable, Iterable
from copy import deepcopy
from itertools import islice

from kubesim.scheduler.state.pod_facts import PodInfo

GroupName = tuple[str, str]  # (namespace, name)


class Gang:
    """The uids of one group's Pods, in order of arrival. ``placed`` are the members that have a node. Both dicts are ordered sets."""

    __slots__ = ("members", "placed")

    def __init__(self) -> None:
        self.members: dict[str, None] = {}
        self.placed: dict[str, None] = {}

    def unplaced(self) -> list[str]:
        """Return the members that have no node. They are usually the newest, so the search starts there and ends with the last one."""
        newest_first = (uid for uid in reversed(self.members) if uid not in self.placed)
        return list(islice(newest_first, len(self.members) - len(self.placed)))[::-1]


class Gangs:
    """The gangs of a cluster. A Pod's group name is ``pod.facts.group`` (from its parsed spec), or "" if it has none.

    The scheduler sets two callbacks that move Pods to its active queue: ``activate`` for the given uids, and ``activate_unplaced``
    for the members of a gang that have no node.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forget all gangs, and the scheduler's callbacks."""
        self.by_name: dict[GroupName, Gang] = {}
        self.activate: Callable[[Iterable[str]], object] = lambda uids: None
        self.activate_unplaced: Callable[[Gang], object] = lambda gang: None

    def of(self, pod: PodInfo) -> Gang:
        """Return the gang of a Pod that has a group, creating it if needed."""
        key = (pod.namespace, pod.facts.group)
        return self.by_name.get(key) or self.by_name.setdefault(key, Gang())

    def members(self, namespace: str, name: str) -> list[str]:
        """The uids of a group's Pods."""
        gang = self.by_name.get((namespace, name))
        return [] if gang is None else list(gang.members)

    def membership(self, pod: PodInfo) -> tuple[bool, bool]:
        """Return whether a Pod is a member of its gang, and whether it is placed."""
        gang = self.by_name.get((pod.namespace, pod.facts.group)) or Gang()
        return pod.uid in gang.members, pod.uid in gang.placed

    def restore(self, pod: PodInfo, membership: tuple[bool, bool]) -> None:
        """Return a Pod to an earlier ``membership``."""
        is_member, is_placed = membership
        if not is_member:
            self.remove_member(pod)
            return
        self.place(pod)
        if not is_placed:
            self.unplace(pod)

    def copy_from(self, other: "Gangs") -> None:
        """Replace all gangs by copies of those of another scheduler."""
        self.by_name = deepcopy(other.by_name)

    def add_member(self, pod: PodInfo) -> None:
        """Register a Pod, pending or bound, with its gang."""
        if pod.facts.group:
            gang = self.of(pod)
            gang.members[pod.uid] = None
            if pod.node_name:
                gang.placed[pod.uid] = None

    def place(self, pod: PodInfo) -> None:
        """Record that a Pod has a node, and make it a member of its gang if it is not one yet."""
        if pod.facts.group:
            gang = self.of(pod)
            gang.members[pod.uid] = gang.placed[pod.uid] = None

    def unplace(self, pod: PodInfo) -> None:
        """Record that a Pod no longer has a node. It stays a member of its gang."""
        if pod.facts.group:
            self.of(pod).placed.pop(pod.uid, None)

    def remove_member(self, pod: PodInfo) -> None:
        """Remove a deleted or finished Pod from its gang."""
        if pod.facts.group:
            gang = self.of(pod)
            gang.members.pop(pod.uid, None)
            gang.placed.pop(pod.uid, None)
            if not gang.members:
                del self.by_name[pod.namespace, pod.facts.group]
