"""What an autoscaler acts on: a cluster's apiserver, or a direct replay. And its timers."""

from collections.abc import Callable, Sequence
from typing import Protocol

from kubesim.api.node_template import NodeTemplate
from kubesim.autoscaler.records import Node, Pod
from kubesim.kernel.loop import PRIORITY_LATE, PRIORITY_STANDING, Kernel
from kubesim.kernel.time import MILLISECOND
from kubesim.types import Object

# Timers fire on whole ticks. A change that two environments report a millisecond apart then leads to the same decisions.
TICK_NS = 100 * MILLISECOND


class Environment(Protocol):
    """The actions of an autoscaler. Their effects come back as changes of nodes and Pods, never within the call."""

    kernel: Kernel
    records_events: bool

    def register_node(self, node: Object, template: NodeTemplate) -> None:
        """Start a machine: its Node appears, with what the template says about it."""

    def update_node(self, node: Node, add: Sequence[Object] = (), remove: Sequence[str] = (), cordoned: bool | None = None) -> None:
        """Add taints, remove the taints with these keys, and cordon or uncordon a node."""

    def delete_node(self, node: Node) -> None:
        """Stop a machine. Its Node goes, and the Pods that are left on it."""

    def evict(self, pod: Pod, grace_seconds_max: int | None, done: Callable[[bool], object], forces: bool = False) -> None:
        """Evict a Pod, and say whether that was accepted. With ``forces`` it is deleted, whatever its PodDisruptionBudget allows."""

    def event(self, subject: Pod | Node | None, type_: str, reason: str, message: str) -> None:
        """Record an Event about a Pod or a Node, or about the autoscaler itself."""


def with_taints(spec: Object, add: Sequence[Object], remove: Sequence[str]) -> list[Object]:
    """The taints of a node's spec after ``Environment.update_node``."""
    gone = {*remove, *(taint["key"] for taint in add)}
    return [*(taint for taint in spec.get("taints") or () if taint["key"] not in gone), *add]


def whole_tick(time_ns: int) -> int:
    """The first tick that is not before a time."""
    return -(-time_ns // TICK_NS) * TICK_NS


def next_period(start_ns: int, period_ns: int, time_ns: int) -> int:
    """The first of the times ``start_ns + n * period_ns`` (n >= 1) that is not before ``time_ns``."""
    return start_ns + max(1, -((start_ns - time_ns) // period_ns)) * period_ns


class Alarm:
    """A timer that calls one function. Of several requests the earliest counts; a background one does not keep a cluster busy."""

    def __init__(self, kernel: Kernel, function: Callable[[], object]) -> None:
        self._kernel, self._function = kernel, function
        self._set: dict[int, tuple[int, int]] = {}  # (time, handle) by priority

    def set(self, time_ns: int, is_background: bool = False) -> None:
        """Ask for a call at this time, or at the next tick."""
        priority, time_ns = PRIORITY_STANDING if is_background else PRIORITY_LATE, whole_tick(max(time_ns, self._kernel.now_ns))
        known = self._set.get(priority)
        if known is None or time_ns < known[0]:
            if known is not None:
                self._kernel.cancel(known[1])
            self._set[priority] = (time_ns, self._kernel.at(time_ns, self._fire, priority, priority=priority))

    def cancel(self) -> None:
        """Withdraw all requests."""
        while self._set:
            self._kernel.cancel(self._set.popitem()[1][1])

    def _fire(self, priority: int) -> None:
        del self._set[priority]
        self.cancel()
        self._function()
