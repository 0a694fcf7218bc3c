"""The rule of ``Cluster.run_until``: a status counts only after the controllers have seen the caller's writes.

The *caller* is the user's code. Virtual time is paused between its calls, so right after a write, every status is still the old one.
If a condition on a status holds at once, the cluster therefore runs briefly, to let the controllers *catch up*.

For example, the caller gives a Deployment a new image or fewer replicas, and then waits for one of two conditions:

    condition                       before the write    right after    after catching up    in the end    outcome
    all replicas are updated        true                true (stale)   false                true          HOLDS
    more Pods exist than wanted     false               true           false                false         HELD_BRIEFLY

The first wait must go on until the rollout is complete. The second must not time out, since its state has come and gone. It is
recognised by three facts: the cluster has become idle with the condition false, nothing is *stuck*, and the condition was false before
the write. An object is stuck if it has changed since then and still waits for something, like a new Pod that fits on no node.

A function counts at once if it reads no status, or if it holds because ``observedGeneration`` is behind (``CatchUp.counts_at_once``).
Owned objects, such as a Deployment's ReplicaSets, are as stale as a status. A function that counts at once on them only gets a warning.

This default rule is frozen, since users' programs depend on each of its cases. Any other need is met by the keyword ``catch_up``.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto

from kubesim.api import meta
from kubesim.cluster import polling
from kubesim.cluster.catch_up import CatchUp, Read
from kubesim.cluster.conditions import may_be_stale
from kubesim.cluster.control_plane import ControlPlane
from kubesim.cluster.names import resource_of
from kubesim.hosting.cluster.supervisor import Supervisor
from kubesim.kernel.time import SECOND
from kubesim.observe.waits import Wait
from kubesim.types import Object

# The fields of a status that are equal once a rollout is complete.
ROLLOUT_COUNTS = {
    "deployments.apps": ("replicas", "updatedReplicas", "availableReplicas"),
    "statefulsets.apps": ("replicas", "updatedReplicas", "availableReplicas"),
    "daemonsets.apps": ("desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"),
}
REST_NS = SECOND  # a shorter gap between events may only be a request on its way through Raft


class WaitOutcome(Enum):
    """How a wait has ended."""

    HOLDS = auto()
    HELD_BRIEFLY = auto()  # the caller's writes made the condition true, and the controllers have made it false again
    TIMED_OUT = auto()
    TIMED_OUT_AFTER_HOLDING = auto()  # it was true at the call, but not after catching up


@dataclass
class ConditionWait:
    """One call of ``Cluster.run_until``.

    Attributes:
        plane: The control plane, with the apiserver. Its ``kernel`` is the simulation's event loop, which has the clock.
        supervisor: Runs the user's own controllers and spawned functions.
        catch_up: The record of the caller's reads and writes. It can also evaluate a condition at an earlier revision of the store.
        holds: Evaluates the condition.
        text: The condition if it is a string, such as ``"Deployment web available"``. Empty for a user's function.
        until_ns: The virtual time at which the wait times out.
        run_cluster: Advances the simulation.
        clock_reads: Returns how often the user has read the clock. A condition that reads it can change without any write.
        find_waits: Returns the objects that wait for something, such as a Pending Pod, as ``Cluster.waits`` does.
        stale_resource: After ``run``, the resource whose owned objects a function has trusted before any controller could react; or "".
    """

    plane: ControlPlane
    supervisor: Supervisor
    catch_up: CatchUp
    holds: Callable[[], object]
    text: str
    until_ns: int
    run_cluster: polling.RunCluster
    clock_reads: Callable[[], int]
    find_waits: Callable[[], list[Wait]]
    stale_resource: str = ""
    _last_reads: list[Read] = field(default_factory=list)
    _resting_since_ns: int | None = None  # the cluster *rests* while it only waits for the next runs of its CronJobs
    _has_rested: bool = False
    _read_uids: set[str] | None = None  # of the objects that a function reads; None for a string

    def run(self, catches_up: bool | None) -> WaitOutcome:
        """Run the cluster until the wait ends. ``catches_up`` is the keyword ``catch_up`` of ``Cluster.run_until``."""
        if catches_up is None:
            return self._run_by_default_rule()
        if catches_up:
            self._let_controllers_react()
        until_ns = max(self.until_ns, self.plane.kernel.now_ns)
        return WaitOutcome.HOLDS if self._run_until(self.holds, until_ns) else WaitOutcome.TIMED_OUT

    def run_at_intervals(self, catches_up: bool | None, interval_ns: int) -> WaitOutcome:
        """Run the wait of a call with the keyword ``interval``. The default rule does not apply, since it calls the condition itself."""
        start_ns = self.plane.kernel.now_ns
        if catches_up or (catches_up is None and self.catch_up.is_due):
            self._let_controllers_react()
        is_met = polling.run_at_intervals(self.plane, self.run_cluster, self.holds, start_ns, interval_ns, self.until_ns)
        return WaitOutcome.HOLDS if is_met else WaitOutcome.TIMED_OUT

    def _let_controllers_react(self) -> None:
        # The timeout does not cut this short, or a short one would trust a stale status.
        self.catch_up.run(lambda until_ns: self.run_cluster(until_ns, lambda: False), lambda: self.supervisor.is_idle)

    def _run_by_default_rule(self) -> WaitOutcome:
        start_ns = self.plane.kernel.now_ns
        reads_before = self.catch_up.status_reads
        may_read_stale_children = not self.text and self.catch_up.is_write_unseen
        if not self._run_until(self._holds_noting_reads if may_read_stale_children else self.holds, self.until_ns):
            return WaitOutcome.TIMED_OUT
        holds_at_once = self.plane.kernel.now_ns == start_ns
        # Catching up is due while the controllers may not have seen the caller's last write.
        if holds_at_once and self.catch_up.is_due and self._trusts_reported_status(reads_before):
            return self._confirm()
        if holds_at_once and may_read_stale_children and not self._is_idle():
            self.stale_resource = self.catch_up.unwritten_children(self._last_reads)
        return WaitOutcome.HOLDS

    def _holds_noting_reads(self) -> object:
        """Evaluate the condition, and keep its reads. One more call to find them would disturb a function that counts its calls."""
        self._last_reads = []
        self.catch_up.reads = self._last_reads
        try:
            return self.holds()
        finally:
            self.catch_up.reads = None

    def _trusts_reported_status(self, reads_before: int) -> bool:
        """Return whether the condition depends on a status that a component has written, without checking whether that is stale.

        ``reads_before`` is the value of ``catch_up.status_reads`` before the condition was first evaluated.
        """
        if not self.text:
            # The function's reads of objects were counted while it ran.
            if self.catch_up.status_reads == reads_before:
                return False
            probe = self.catch_up.record_reads(self.holds)
            self._read_uids = probe.uids
            return not self.catch_up.counts_at_once(self.holds, probe)
        if not may_be_stale(self.text):  # the write itself sets a state such as "exists" or "deleted"
            return False
        if self.catch_up.has_written_status:
            # The caller has written a status itself. A condition that was false before that write reads this status, which is fresh.
            return self.catch_up.held_at(self.catch_up.revision_before, self.holds)
        return True

    def _confirm(self) -> WaitOutcome:
        """Let the controllers catch up, and then wait for the condition again."""
        # A spawned function or an HTTP client may write during the wait, which would change ``catch_up.revision_before``.
        revision_before = self.catch_up.revision_before
        self.catch_up.run(self._run_until_false, lambda: self.supervisor.is_idle, self.until_ns)
        if self._run_until_true_or_idle():
            return WaitOutcome.HOLDS
        has_finished = (self._is_idle() or self._has_rested) and not self._is_stuck_since(revision_before)
        was_brief = has_finished and not self.catch_up.held_at(revision_before, self.holds)
        if was_brief and self._is_idle():
            return WaitOutcome.HELD_BRIEFLY
        # A CronJob, or a background timer such as a finished Job's TTL, can still make the condition true.
        if self._run_until(self.holds, self.until_ns):
            return WaitOutcome.HOLDS
        return WaitOutcome.HELD_BRIEFLY if was_brief else WaitOutcome.TIMED_OUT_AFTER_HOLDING

    def _run_until(self, condition: Callable[[], object], until_ns: int) -> bool:
        # A string reads only stored objects, so it needs no check between writes.
        clock_reads = None if self.text else self.clock_reads
        return polling.run_until(self.plane, self.run_cluster, condition, until_ns, clock_reads)

    def _run_until_false(self, until_ns: int) -> bool:
        return self._run_until(lambda: not self.holds(), until_ns)

    def _run_until_true_or_idle(self) -> bool:
        """Run until the condition holds, the cluster is idle or has rested, or the time is up. Return whether the condition holds."""
        is_met = False

        def should_stop() -> bool:
            nonlocal is_met
            is_met = bool(self.holds())
            self._note_rest()
            return is_met or self._is_idle() or self._has_rested

        polling.run_until(self.plane, self.run_cluster, should_stop, self.until_ns, self.clock_reads)
        return is_met

    def _is_idle(self) -> bool:
        return self.plane.is_settled and self.supervisor.is_idle

    def _note_rest(self) -> None:
        now_ns = self.plane.kernel.now_ns
        if not self._awaits_only_cron_jobs():
            self._resting_since_ns = None
        elif self._resting_since_ns is None:
            self._resting_since_ns = now_ns
        elif now_ns - self._resting_since_ns >= REST_NS:
            self._has_rested = True

    def _awaits_only_cron_jobs(self) -> bool:
        try:
            timer_count = len(self.plane.controllers.worker("cronjob-controller").queue.delayed_keys)
        except (KeyError, RuntimeError):  # the controller is disabled, or no manager has been elected yet
            return False
        kernel = self.plane.kernel
        return 0 < timer_count == kernel.pending_count - kernel.background_count and self.supervisor.is_idle

    def _is_stuck_since(self, revision: int) -> bool:
        """Return whether an object that has changed since a revision still waits. A Pod that was Pending all along is unrelated."""
        waits = [wait for wait in self.find_waits() if not (wait.is_routine and wait.object.startswith("CronJob "))]
        return any(self._has_changed_since(revision, wait) for wait in waits) or self._has_open_rollout_since(revision)

    def _has_open_rollout_since(self, revision: int) -> bool:
        """Return whether the condition reads an incomplete rollout that began after a revision. With ``OnDelete``, no Pod waits."""
        past = self.catch_up.objects_at(revision)
        for resource in ROLLOUT_COUNTS:
            earlier = _open_rollouts(resource, past.peek_all(resource) if past else [])
            begun = _open_rollouts(resource, self.plane.apiserver.peek_all(resource)) - earlier
            if self._read_uids is not None:
                begun &= self._read_uids
            if begun:
                return True
        return False

    def _has_changed_since(self, revision: int, wait: Wait) -> bool:
        """Return whether a waiting object has been written after a revision. Return True if it cannot be found."""
        kind, _, key = wait.object.partition(" ")  # such as "Pod default/web"
        namespace, _, name = key.rpartition("/")
        try:
            resource = resource_of(self.plane.apiserver, kind)
        except ValueError:  # a Pod's owner may be of a kind that the cluster does not serve
            return True
        obj = self.plane.apiserver.peek(resource.name, namespace, name)
        return obj is None or int(obj["metadata"]["resourceVersion"]) > revision


def _open_rollouts(resource: str, objects: list[Object]) -> set[str]:
    """Return the uids of the workloads whose rollout is incomplete."""
    uids = set()
    for obj in objects:
        counts = {obj.get("status", {}).get(name, 0) for name in ROLLOUT_COUNTS[resource]}
        if len(counts) > 1:
            uids.add(meta.uid_of(obj))
    return uids
