"""The record of an autoscaler's launches and removals, from which costs and metrics are computed.

It also detects flapping, in which nodes are launched endlessly although the workload does not change.
"""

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
ROUNDS_MAX = 8  # this many rounds of launches without progress count as flapping; see ``History.record_launch``


class Change(NamedTuple):
    """One launch, removal or failed launch. ``pod_count`` is the number of Pods that needed the node, or that were evicted from it.

    For a launch, ``choice`` explains why this node group or type of machine was chosen.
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
    """The period in which a machine was paid for: from its launch, before its Node existed, until its removal.

    ``starting`` is the predicted Node object of a launched machine, and None for a node that the autoscaler did not launch. ``price`` is
    the price at the start, and ``present_price`` follows the Node's annotation.
    """

    start_ns: int
    price: float | None
    end_ns: int | None = None
    starting: Object | None = None
    present_price: float | None = None


class History:
    """The record of one autoscaler.

    Attributes:
        launchable: A Node of each type that the autoscaler can launch.
        changes: Launches and removals, in order.
        lifetimes: The lifetime of every node by name, including nodes that are not autoscaled.
        waits_ns: The wait of each Pod that was bound to a node that became ready while the Pod was unschedulable.
        lost_pods: The Pods without a controller that were evicted or deleted with their node.
        diagnosis: A description of the flapping while it is detected, and otherwise "". The autoscaler pauses while it is set.
        has_acted: Whether a launched node became ready, or the autoscaler chose to remove a node, since ``restart``.
    """

    def __init__(self, launchable: Sequence[Object] = ()) -> None:
        self.launchable = launchable
        self.changes: list[Change] = []
        self.lifetimes: dict[str, Lifetime] = {}
        self.waits_ns: list[int] = []
        self.lost_pods: list[str] = []
        self.eviction_count = 0
        self.diagnosis = ""
        self.restart()

    def restart(self) -> None:
        """Reset the detection of flapping. Call this when the workload or the cloud has changed."""
        self.diagnosis = ""
        self.has_acted = False
        self._rounds_without_progress = 0  # consecutive ones; ``History.record_launch`` defines a round
        self._fewest_pending = self._lowest_price = math.inf  # the best values at the start of any round
        self._last_removal_text = ""  # describes the last removal, for the diagnosis
        self._nodes_changed_since_launch = False  # whether a node became ready or was removed since the last launch

    def record_node_ready(self) -> None:
        """Record that a launched node became ready."""
        self._nodes_changed_since_launch = self.has_acted = True

    def record_launch(self, change: Change, pending_count: int, total_price: float) -> None:
        """Record a launch, and check for flapping.

        The first launch after a node became ready or was removed begins a round. A round makes progress if fewer Pods are pending, or the
        nodes cost less, than in all earlier rounds.
        """
        self.changes.append(change)
        if not self._nodes_changed_since_launch:
            return
        self._nodes_changed_since_launch = False
        is_progress = pending_count < self._fewest_pending or total_price < self._lowest_price - 1e-9
        self._rounds_without_progress = 0 if is_progress else self._rounds_without_progress + 1
        self._fewest_pending = min(self._fewest_pending, pending_count)
        self._lowest_price = min(self._lowest_price, total_price)
        if self._rounds_without_progress >= ROUNDS_MAX:
            and_removed = " and removed" if self._last_removal_text else ""
            last_removal = f"; the last removal was {self._last_removal_text}" if self._last_removal_text else ""
            self.diagnosis = (
                f"nodes are launched{and_removed} without end, while the workload stays the same. The last "
                f"launch was {change.node}, {change.reason}{last_removal}. Pods do not "
                "land where the autoscaler plans them: the nodes are so full that the scheduler's choices matter, the Pods have "
                "preferences, a new node's taints and labels differ from its pool's, or a replacement requests more than the resized "
                "Pod that it replaces"
            )

    def record_removal(self, change: Change, is_voluntary: bool) -> None:
        """Record a removal. ``is_voluntary`` is True if the autoscaler chose it, and False for an expiry or a spot interruption."""
        self.changes.append(change)
        if is_voluntary:
            self._last_removal_text = f"{change.node} ({change.reason})"
            self._nodes_changed_since_launch = self.has_acted = True
        else:
            self.restart()

    def states_for_billing(self, states: Mapping[str, Sequence[NodeState]], origin_ns: int) -> dict[str, list[NodeState]]:
        """Return a copy of ``states``, the recorded versions of each Node by name, completed for the computation of costs.

        A Node without a price annotation gets one. A launched machine gets a first state at its launch, because it is paid for before its
        Node exists. The times of the states count from ``origin_ns``.
        """
        billed = {name: list(each) for name, each in states.items()}
        for name, lifetime in self.lifetimes.items():
            node_states = billed.setdefault(name, [])
            if lifetime.price is not None:
                price = {PRICE_ANNOTATION: str(lifetime.price)}
                unpriced = (
                    index for index, each in enumerate(node_states) if each.node and PRICE_ANNOTATION not in annotations_of(each.node)
                )
                for index in unpriced:
                    node_states[index] = node_states[index]._replace(node=with_annotations(node_states[index].node or {}, price))
            if lifetime.starting is not None:
                # A machine that was removed before it registered has no recorded states, so its end is added too.
                ended = [NodeState(lifetime.end_ns - origin_ns, node=None, ready=False)] if lifetime.end_ns and not node_states else []
                node_states[:0] = [NodeState(lifetime.start_ns - origin_ns, node=lifetime.starting, ready=False), *ended]
        return {name: each for name, each in billed.items() if each}

    def metrics(self) -> dict[str, float | None]:
        """Return the counts of launches, removals and evictions, and the Pods' waits for nodes."""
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
