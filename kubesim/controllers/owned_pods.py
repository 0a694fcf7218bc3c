"""Incrementally updated Pod counts per controlling owner: active, ready, available, terminating, and by label set.

A Pod event costs the same in a ReplicaSet of 5,000 Pods as in one of five. Each Pod is in one of four states. Availability also depends on
``minReadySeconds`` and the time, so it is computed from a sorted list of ready times, built on first use. A controller that needs more than
counts attaches its own index (``roster``) to the group and updates it from ``take_changes``.

Upstream: pkg/controller/controller_utils.go (IsPodActive, IsPodTerminating, FilterActivePods), pkg/api/v1/pod (IsPodAvailable),
which count by rescanning.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Mapping
from functools import reduce
from operator import or_
from typing import Any

from kubesim._core.support.members import READY, TERMINATING, WAITING, Group, state_of
from kubesim.api.meta import controller_of
from kubesim.client.informer import looks_at
from kubesim.controllers.view import OWNED_PODS, Caches
from kubesim.kernel.time import parse_time
from kubesim.types import Object

ACTIVE = (WAITING, READY)
ENDED = ("Succeeded", "Failed")
COUNTED_ONLY = ("ReplicaSet", "ReplicationController")  # their controllers need only counts, not each Pod change
EVERYBODY = reduce(or_, OWNED_PODS.values())
Labels = frozenset[tuple[str, str]]


def ready_condition(pod: Object) -> Object | None:
    """The Ready condition of a Pod, or None."""
    for condition in pod.get("status", {}).get("conditions", ()):
        if condition["type"] == "Ready":
            return condition
    return None


def is_ready(pod: Object) -> bool:
    """Whether the Ready condition is True."""
    condition = ready_condition(pod)
    return condition is not None and condition["status"] == "True"


def ready_since_ns(pod: Object) -> int:
    """When the Ready condition last changed, 0 if it does not say."""
    condition = ready_condition(pod)
    since = condition.get("lastTransitionTime") if condition is not None else None
    return parse_time(since) if since else 0


class PodGroup(Group):
    """The Pods of one owner. ``owner`` is the owner reference; ``states`` maps Pod keys to states, in the order first seen.

    ``roster`` is the controller's own index of these Pods, which it updates from ``take_changes``.
    """

    __slots__ = ("_pods", "changes", "owner", "owner_key", "roster", "signal")

    def __init__(self, owner: Mapping[str, str], namespace: str, pods: Mapping[str, Object]) -> None:
        super().__init__()
        self.owner = owner
        self.owner_key = f"{namespace}/{owner['name']}"
        self.signal = OWNED_PODS.get(owner["kind"], 0)  # the event flag that triggers the owner's controller
        self._pods = pods  # the whole Pod cache
        self.roster: Any = None
        self.changes: dict[str, None] | None = None  # keys of changed Pods; None until the first ``take_changes``

    def take_changes(self) -> Iterable[str]:
        """Return the keys of the Pods changed since the last call, or all on the first. O(result). Not for COUNTED_ONLY kinds."""
        taken, self.changes = self.changes, {}
        return tuple(self.states) if taken is None else taken

    @property
    def active(self) -> int:
        """Pods that are neither ended nor being deleted."""
        return self.count(WAITING) + self.count(READY)

    @property
    def ready(self) -> int:
        """Active Pods whose Ready condition is True."""
        return self.count(READY)

    @property
    def terminating(self) -> int:
        """Pods that are being deleted and have not ended."""
        return self.count(TERMINATING)

    def available(self, min_ready_seconds: int, now_ns: int) -> tuple[int, int | None]:
        """How many have been ready for longer than ``min_ready_seconds``, and the ns until the next one is (None: none will). O(log n)."""
        if min_ready_seconds == 0:
            return self.count(READY), None
        if self.times is None:
            self.times = sorted(ready_since_ns(self._pods[key]) for key, state in self.states.items() if state == READY)
        min_ready_ns = min_ready_seconds * 1_000_000_000
        count = bisect_left(self.times, now_ns - min_ready_ns)
        wait_ns = self.times[count] + min_ready_ns - now_ns + 1 if count < len(self.times) else None
        return count, wait_ns

    def since_ns(self, obj: Object) -> int:
        """Since when a Pod is ready."""
        return ready_since_ns(obj)

    def check(self, pods: Mapping[str, Object]) -> None:
        """Verify every count against a rescan. Raises AssertionError."""
        states = {key: state_of(pods[key]) for key in self.states}
        assert states == self.states, (states, self.states)
        assert [self.count(state) for state in range(4)] == [sum(1 for s in states.values() if s == state) for state in range(4)]
        assert sum(self.labels_all.values()) == len(states)
        assert sum(self.labels_active.values()) == self.active
        assert self.times in (None, sorted(ready_since_ns(pods[key]) for key, state in states.items() if state == READY))


class OwnedPods:
    """A derived view: PodGroups by owner uid, and orphan Pods by namespace and label set.

    Two attributes describe the Pod event being delivered, for its mappers. ``changed`` holds the affected groups (a ReplicaSet's only if
    its counts changed). ``orphan`` is the Pod if it is a new or relabelled orphan. The event carries the OWNED_PODS flag of the owner's
    kind, or of every kind for an orphan.
    """

    __slots__ = ("_belonging", "_group_of", "_looked_at", "_pods", "changed", "groups", "orphan", "orphans")

    def __init__(self, caches: Caches) -> None:
        self.groups: dict[str, PodGroup] = {}
        self.orphans: dict[str, dict[Labels, dict[str, None]]] = {}
        self.changed: tuple[PodGroup, ...] = ()
        self.orphan: Object | None = None
        self._group_of: dict[str, PodGroup] = {}
        self._looked_at: dict[str, PodGroup] = {}  # the part of ``_group_of`` whose owners are not COUNTED_ONLY
        self._pods = caches.informer("pods")
        self._belonging = self._pods.part("metadata.ownerReferences") | self._pods.part("metadata.labels")
        self._pods.add_keyed_handler(self.on_detail, while_any=self._looked_at)
        self._pods.add_keyed_handler(self.on_pod)

    def group(self, uid: str) -> PodGroup | None:
        """The Pods controlled by the owner with this uid, None when there is none. O(1)."""
        return self.groups.get(uid)

    def orphans_matching(self, namespace: str, matches: Callable[[dict[str, str]], bool]) -> list[Object]:
        """The Pods of a namespace without a controller whose labels match. O(distinct label sets + result)."""
        found: list[Object] = []
        for labels, pods in self.orphans.get(namespace, {}).items():
            if matches(dict(labels)):
                found.extend(self._pods.objects[key] for key in pods)
        return found

    @looks_at(
        "metadata.labels",
        "metadata.ownerReferences",
        "metadata.deletionTimestamp",
        "metadata.finalizers",
        "status.phase",
        "status.conditions",
        "status.containerStatuses",
    )
    def on_detail(self, key: str, old: Object | None, new: Object | None) -> None:
        """Report a Pod change that may leave the counts alone to controllers that track single Pods. ``on_pod`` runs afterwards."""
        group = self._looked_at.get(key)
        if group is not None:
            if group.changes is not None:
                group.changes[key] = None
            self.changed, self.orphan = (group,), None
            self._pods.changed |= group.signal

    @looks_at(
        "metadata.labels",
        "metadata.ownerReferences",
        "metadata.deletionTimestamp",
        "metadata.finalizers",
        "status.phase=Succeeded|Failed",
        "status.conditions.Ready=True",
    )
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Update the counts for a Pod event. O(1), or O(log n) for owners with minReadySeconds."""
        group = self._group_of.get(key)
        # Fast path: owner references and labels are unchanged by identity. Equal copies take the general path, which is only slower.
        if group is not None and old is not None and new is not None and not self._pods.changed & self._belonging:
            if group.move(key, old, new):
                self.changed, self.orphan = (group,), None
                self._pods.changed |= group.signal
            return
        self.changed = ()
        self.orphan = None
        if new is None:
            self._leave(key, group, old)
        else:
            self._join(key, group, old, new)
        now = self._group_of.get(key)
        # An orphan may still carry a finalizer that a controller has to remove.
        if self.orphan is not None or (now is None and new is not None and "finalizers" in new["metadata"]):
            self._pods.changed |= EVERYBODY
        for each in (group, now):
            if each is not None:
                self._pods.changed |= each.signal

    def _join(self, key: str, before: PodGroup | None, old: Object | None, new: Object) -> None:
        """Add a Pod to its owner's group or to the orphans, when it is new or its owner or labels may have changed."""
        metadata = new["metadata"]
        owner = controller_of(new)
        if before is not None and (owner is None or owner["uid"] != before.owner["uid"]):
            self._leave(key, before, old)
        elif before is None and old is not None:
            if owner is None and metadata.get("labels") is old["metadata"].get("labels"):
                return
            self._forget_orphan(key, old)
        if owner is None:
            labels = frozenset((metadata.get("labels") or {}).items())
            self.orphans.setdefault(metadata.get("namespace", ""), {}).setdefault(labels, {})[key] = None
            if before is not None or old is None or old["metadata"].get("labels") != metadata.get("labels"):
                self.orphan = new
            return
        group = self.groups.get(owner["uid"])
        if group is None:
            group = self.groups[owner["uid"]] = PodGroup(owner, metadata.get("namespace", ""), self._pods.objects)
        if group.owner["kind"] not in COUNTED_ONLY:
            self._looked_at[key] = group
        if group is before and old is not None:
            group.leave(key, old)
        self._group_of[key] = group
        if group.changes is not None:
            group.changes[key] = None
        group.enter(key, new)
        self.changed = (*self.changed, group)

    def _leave(self, key: str, group: PodGroup | None, old: Object | None) -> None:
        if old is None:
            return
        if group is None:
            self._forget_orphan(key, old)
            return
        group.leave(key, old)
        del group.states[key]
        del self._group_of[key]
        self._looked_at.pop(key, None)
        if not group.states:
            del self.groups[group.owner["uid"]]
        self.changed = (group,)

    def _forget_orphan(self, key: str, old: Object) -> None:
        metadata = old["metadata"]
        by_labels = self.orphans[metadata.get("namespace", "")]
        labels = frozenset((metadata.get("labels") or {}).items())
        pods = by_labels[labels]
        del pods[key]
        if not pods:
            del by_labels[labels]
