"""Incrementally updated state of each DaemonSet: its Pods by node, the dirty nodes and the status counts.

The controller recomputes only dirty nodes, so a Pod event costs the same with 5,000 nodes as with five.
"""

from typing import NamedTuple

from kubesim.api.meta import controller_of
from kubesim.client.informer import Informer, looks_at
from kubesim.controllers.daemonset.template import target_node
from kubesim.controllers.view import DAEMON_NODES, Caches
from kubesim.types import Object

NONE, UNAVAILABLE, FORCED, CANDIDATE, SURGED, REPLACED, MISPLACED = range(7)  # a node's rolling update state; see ``Standing``


class Standing(NamedTuple):
    """The state of a DaemonSet on one node.

    ``rolling`` without surge: UNAVAILABLE counts against maxUnavailable, FORCED has an unavailable old Pod (replaced at once), and
    CANDIDATE has an available old Pod.

    With surge: FORCED and CANDIDATE get a new Pod beside the old one, and SURGED waits for it to become available. REPLACED can lose its
    old Pod now. MISPLACED should run no Pod, but its old Pod is available and stays until enough others are.
    """

    desired: bool = False
    scheduled: bool = False
    misscheduled: bool = False
    ready: bool = False
    available: bool = False
    updated: bool = False
    create: bool = False
    delete: tuple[str, ...] = ()  # Pod keys
    rolling: int = NONE
    old_pod: str = ""  # the key of the Pod that a rolling update would delete
    look_again_ns: int = 0  # when to recompute even without an event; 0 for never

    @property
    def flags(self) -> tuple[bool, bool, bool, bool, bool, bool]:
        """The flags summed in the status: desired, scheduled, misscheduled, ready, available, updated."""
        return self[:6]


NOTHING = Standing()
STARTING = Standing(desired=True, scheduled=True, updated=True, rolling=UNAVAILABLE)  # a single up-to-date Pod that is not ready yet
READY = Standing(desired=True, scheduled=True, ready=True, available=True, updated=True)


class DaemonState:
    """One DaemonSet (by uid)."""

    __slots__ = ("by_rolling", "counts", "create", "delete", "dirty", "look_again", "pods_on", "signature", "standing")

    def __init__(self) -> None:
        self.pods_on: dict[str, dict[str, None]] = {}
        self.dirty: dict[str, None] = {}
        self.signature: object = None  # the template and strategy for which ``standing`` was computed
        self.standing: dict[str, Standing] = {}
        self.counts = [0] * 6  # desired, scheduled, misscheduled, ready, available, updated
        self.create: dict[str, None] = {}
        self.delete: dict[str, tuple[str, ...]] = {}
        self.by_rolling: list[dict[str, None]] = [{} for _ in range(MISPLACED + 1)]
        self.look_again: dict[str, int] = {}

    def set(self, node: str, new: Standing) -> None:
        """Replace a node's state and update the totals. O(1)."""
        old = self.standing.pop(node, NOTHING)
        if new is not old:
            self.counts = [count + now - before for count, now, before in zip(self.counts, new.flags, old.flags)]
        if old.rolling:
            self.by_rolling[old.rolling].pop(node, None)
        if new.rolling:
            self.by_rolling[new.rolling][node] = None
        self.create.pop(node, None)
        self.delete.pop(node, None)
        self.look_again.pop(node, None)
        if new.create:
            self.create[node] = None
        if new.delete:
            self.delete[node] = new.delete
        if new.look_again_ns:
            self.look_again[node] = new.look_again_ns
        if new is not NOTHING:
            self.standing[node] = new

    def check(self) -> None:
        """Verify the totals against the per-node states. Raises AssertionError."""
        for place in range(6):
            assert self.counts[place] == sum(standing.flags[place] for standing in self.standing.values()), (place, self.counts)
        assert set(self.create) == {node for node, standing in self.standing.items() if standing.create}
        for rolling in range(1, MISPLACED + 1):
            assert set(self.by_rolling[rolling]) == {node for node, standing in self.standing.items() if standing.rolling == rolling}


class DaemonPods:
    """Derived view of all DaemonSets; ``of(uid)`` returns one's state. Relevant node events set the DAEMON_NODES flag."""

    __slots__ = ("_nodes", "_owner_of", "_pods", "states")

    def __init__(self, caches: Caches) -> None:
        self.states: dict[str, DaemonState] = {}
        self._owner_of: dict[str, tuple[str, str]] = {}  # Pod key -> (owner uid, node)
        self._nodes = caches.informer("nodes")
        self._nodes.add_keyed_handler(self.on_node)
        self._pods: Informer | None = caches.informer("pods")  # None once the Pod handler is registered, at the first DaemonSet

    def of(self, uid: str) -> DaemonState:
        """The state of a DaemonSet."""
        if self._pods is not None:
            pods, self._pods = self._pods, None
            pods.add_keyed_handler(self.on_pod)
        state = self.states.get(uid)
        if state is None:
            state = self.states[uid] = DaemonState()
        return state

    def forget(self, uid: str) -> None:
        """Drop the state of a deleted DaemonSet, unless it still has Pods."""
        state = self.states.get(uid)
        if state is not None and not state.pods_on:
            del self.states[uid]

    @looks_at(
        "metadata.labels",
        "metadata.ownerReferences",
        "metadata.deletionTimestamp",
        "spec",
        "status.phase=Succeeded|Failed",
        "status.conditions.Ready=True",
    )
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a Pod event: mark its node dirty. O(1)."""
        known = self._owner_of.get(key)
        if known is None and (new is None or _has_same_owners(old, new)):
            return  # common case: still not a DaemonSet's Pod
        if known is not None and old is not None and new is not None and new["spec"] is old["spec"] and _has_same_owners(old, new):
            self.states[known[0]].dirty[known[1]] = None
            return
        owner = controller_of(new) if new is not None else None
        if known is None and (owner is None or owner["kind"] != "DaemonSet"):
            return
        if new is not None and owner is not None and owner["kind"] == "DaemonSet":
            place = (owner["uid"], target_node(new))
        else:
            place = None
        if known is not None and known != place:
            state = self.of(known[0])
            pods = state.pods_on.get(known[1], {})
            pods.pop(key, None)
            if not pods:
                state.pods_on.pop(known[1], None)
            state.dirty[known[1]] = None
            del self._owner_of[key]
        if place is not None:
            state = self.of(place[0])
            state.pods_on.setdefault(place[1], {})[key] = None
            state.dirty[place[1]] = None
            self._owner_of[key] = place

    @looks_at("metadata.labels", "spec")
    def on_node(self, name: str, old: Object | None, new: Object | None) -> None:
        """Mark a node dirty in every DaemonSet when it is added, deleted, or changes its labels or taints."""
        if old is not None and new is not None:
            specs = [node.get("spec") or {} for node in (old, new)]
            same_labels = old["metadata"].get("labels") == new["metadata"].get("labels")
            if same_labels and specs[0].get("taints") == specs[1].get("taints"):
                return
        self._nodes.changed |= DAEMON_NODES
        for state in self.states.values():
            state.dirty[name] = None


def _has_same_owners(old: Object | None, new: Object) -> bool:
    return old is not None and old["metadata"].get("ownerReferences") is new["metadata"].get("ownerReferences")
