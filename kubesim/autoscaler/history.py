"""What an autoscaler did, what it cost, and whether it is going round in circles."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kubesim.api.meta import annotations_of, with_annotations
from kubesim.kernel.time import SECOND
from kubesim.observe.recorder import NodeState
from kubesim.types import Object
from kubesim.workload.node_pool import PRICE_ANNOTATION

LAUNCHED, REMOVED, FAILED = "launched", "removed", "failed"
ROUNDS_MAX = 8


class Change(NamedTuple):
    """One launch, removal or failed launch. ``pod_count`` Pods asked for the node, or were evicted from it.

    ``choice`` says why a launch was of this group or offering, and not of another.
    """

    time_ns: int
    action: str
    node: str
    pool: str
    zone: str
    capacity_type: str
    price: float | None
    reason: str
    pod_count: int = 0
    choice: str = ""


@dataclass(slots=True)
class Lifetime:
    """When a machine ran and was paid for: from its launch, before it was a Node, to its removal. ``starting`` is its Node to be."""

    start_ns: int
    price: float | None
    end_ns: int | None = None
    starting: Object | None = None


class History:
    """The record of one autoscaler.

    Attributes:
        changes: Launches and removals, in order.
        lifetimes: Those of all nodes by name, also of the ones that are not autoscaled.
        waits_ns: Of each Pod that was bound to a node that became ready while it was unschedulable.
        lost_pods: The Pods without a controller that were evicted or went with their node.
        diagnosis: Set while nodes are launched and removed without end; the autoscaler pauses then.
        has_acted: Whether anything happened since ``restart``.
    """

    def __init__(self) -> None:
        self.changes: list[Change] = []
        self.lifetimes: dict[str, Lifetime] = {}
        self.waits_ns: list[int] = []
        self.lost_pods: list[str] = []
        self.eviction_count = 0
        self.diagnosis = ""
        self.restart()

    def restart(self) -> None:
        """The workload or the cloud changed, so earlier launches and removals say nothing about a loop."""
        self.diagnosis, self.has_acted = "", False
        self._rounds, self._lowest = 0, (math.inf, math.inf)  # the fewest pending Pods and the lowest price at a launch
        self._removal, self._has_effect = "", False

    def took_effect(self) -> None:
        """A launched node became ready."""
        self._has_effect = self.has_acted = True

    def launched(self, change: Change, pending_count: int, total_price: float) -> None:
        """Record a launch. One after an action has taken effect begins a round, which should leave fewer Pods pending or cost less."""
        self.changes.append(change)
        if not self._has_effect:
            return
        is_progress = pending_count < self._lowest[0] or total_price < self._lowest[1] - 1e-9
        self._rounds, self._has_effect = 0 if is_progress else self._rounds + 1, False
        self._lowest = (min(self._lowest[0], pending_count), min(self._lowest[1], total_price))
        if self._rounds >= ROUNDS_MAX:
            self.diagnosis = (
                f"nodes are launched{' and removed' * bool(self._removal)} without end, while the workload stays the same. The last "
                f"launch was {change.node}, {change.reason}{self._removal and f'; the last removal was {self._removal}'}. Pods do not "
                "land where the autoscaler plans them: the nodes are so full that the scheduler's choices matter, the Pods have "
                "preferences, or a new node's taints and labels differ from its pool's"
            )

    def removed(self, change: Change, is_chosen: bool) -> None:
        """Record a removal. ``is_chosen``: it was the autoscaler's choice, not an expiry or an interruption."""
        self.changes.append(change)
        if is_chosen:
            self._removal = f"{change.node} ({change.reason})"
            self._has_effect = self.has_acted = True
        else:
            self.restart()

    def billed(self, states: Mapping[str, Sequence[NodeState]], origin_ns: int) -> dict[str, list[NodeState]]:
        """The recorded states of nodes, whose times count from ``origin_ns``, with each pool's price and from each launch on."""
        billed = {name: list(each) for name, each in states.items()}
        for name, lifetime in self.lifetimes.items():
            own = billed.setdefault(name, [])
            if lifetime.price is not None:
                price = {PRICE_ANNOTATION: str(lifetime.price)}
                unpriced = (at for at, each in enumerate(own) if each.node and PRICE_ANNOTATION not in annotations_of(each.node))
                for at in unpriced:
                    own[at] = own[at]._replace(node=with_annotations(own[at].node or {}, price))
            if lifetime.starting is not None:
                ended = [NodeState(lifetime.end_ns - origin_ns, None, False)] if lifetime.end_ns and not own else []
                own[:0] = [NodeState(lifetime.start_ns - origin_ns, lifetime.starting, False), *ended]
        return {name: each for name, each in billed.items() if each}

    def metrics(self) -> dict[str, float | None]:
        """The counts and waits so far."""
        actions, waits_ns = [change.action for change in self.changes], self.waits_ns
        return {
            "nodes_launched": actions.count(LAUNCHED),
            "nodes_removed": actions.count(REMOVED),
            "launches_failed": actions.count(FAILED),
            "autoscaler_evictions": self.eviction_count,
            "pods_waited_for_node": len(waits_ns),
            "node_wait_mean_seconds": sum(waits_ns) / len(waits_ns) / SECOND if waits_ns else None,
            "node_wait_max_seconds": max(waits_ns) / SECOND if waits_ns else None,
        }
