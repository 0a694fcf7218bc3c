"""The scale-down half of the loop: for how long each node has been unneeded, and its removal when that is long enough.

Dimension key: N rows of the node table. Upstream: core/scaledown/{unneeded,budgets,actuation}.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import numpy as np

from kubesim.autoscaler.base import Autoscaler
from kubesim.autoscaler.ca.groups import Group
from kubesim.autoscaler.ca.scale_down import TO_BE_DELETED, Removals, eligible_N, utilization
from kubesim.autoscaler.ca.scale_up import resource_limits, total_capacity, unhelped_pods
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.drain import NEVER_NS, DrainPolicy
from kubesim.autoscaler.drain_rules import Stay, drain_blocker
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.records import DELETING, LONG_AGO_NS, UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.kernel.time import SECOND, format_duration

CANDIDATE = "DeletionCandidateOfClusterAutoscaler"


class Shrinking:
    """Scale-down's timers and actions. ``wake_at(time_ns, is_background)`` asks for a loop."""

    def __init__(self, autoscaler: Autoscaler, options: CaOptions, groups: Sequence[Group], wake_at: Callable[[int, bool], None]) -> None:
        self._autoscaler, self._options, self._groups, self._wake_at = autoscaler, options, groups, wake_at
        self._view, self._fleet, self._kernel = autoscaler.view, autoscaler.fleet, autoscaler.kernel
        self._columns = autoscaler.view.columns
        self._unneeded: Any = np.zeros(0, np.int64)  # rows, in the order of their trials
        self._paused_until_ns = LONG_AGO_NS
        self._lapses_ns: dict[int, int] = {}  # by row: when a blocker ends by itself
        self._draining: set[str] = set()
        self._policy = DrainPolicy(
            self._protects,
            ("ScaleDown", "deleting pod for node scale down"),
            options.node_delete_delay_after_taint_ns,
            options.max_pod_eviction_time_ns,
            grace_seconds_max=options.max_graceful_termination_sec,
        )

    def pause(self, span_ns: int) -> None:
        """Remove nothing for a while. The nodes' timers keep running."""
        self._paused_until_ns = max(self._paused_until_ns, self._kernel.now_ns + span_ns)

    def reset(self) -> None:
        """No node is unneeded."""
        self._keep(np.zeros(0, np.int64))

    # ---- planning ------------------------------------------------------------------------------------------------------------

    def _spare(self) -> Counter[str]:
        """How many nodes each pool may lose."""
        sizes = self._fleet.sizes
        spare = Counter({group.offering.pool.name: sizes[group.offering.pool.name] - group.offering.pool.min for group in self._groups})
        for row in self._view.rows(DELETING).tolist():
            offering = self._view.at[row].offering
            spare[offering.pool.name if offering else ""] -= 1
        spare.subtract(offering.pool.name for name in self._fleet.starting if (offering := self._view.nodes[name].offering))
        return spare

    def _eligible_N(self) -> Any:
        found_N = eligible_N(self._view, self._options)
        if not self._autoscaler.removes_healthy_nodes:
            found_N &= self._columns.phase_N == UNREADY
        if any(group.offering.pool.min for group in self._groups):
            spare = self._spare()
            found_N &= np.array([spare[group.offering.pool.name] > 0 for group in self._groups])[self._columns.group_N]
        return found_N

    def _in_order(self, rows: Any) -> Any:
        """Empty nodes first, then those that have been unneeded for the longest."""
        since_ns, has_pods = self._columns.since_ns_N[rows], self._columns.movable_count_N[rows] > 0
        return rows[np.lexsort((since_ns, since_ns == LONG_AGO_NS, has_pods))].tolist()

    def plan(self, trial: Trial) -> None:
        """Find the unneeded nodes."""
        options, now_ns = self._options, self._kernel.now_ns
        if not options.scale_down_enabled:
            return
        rows = self._eligible_N().nonzero()[0]
        if not len(rows) and not len(self._unneeded) and not self._lapses_ns:
            return
        due = rows[self._columns.held_ns_N[rows] <= now_ns]
        parallelism, loops = options.max_scale_down_parallelism, max(options.scale_down_unneeded_time_ns // options.scan_interval_ns, 1)
        count_max = min(len(self._unneeded) + 2 * parallelism, parallelism * (loops + 1))
        unneeded, needed = Removals(trial, options, now_ns).attempt_all(self._in_order(due), count_max) if len(due) else ([], {})
        if len(self._unneeded) < len(unneeded) == count_max:
            self._wake_at(now_ns, False)
        if unneeded or len(self._unneeded):
            self._keep(np.array(unneeded, np.int64))
        self._hold(rows, needed)

    def _keep(self, unneeded: Any) -> None:
        since_ns_N = self._columns.since_ns_N
        since_ns = since_ns_N[unneeded]
        since_ns_N[self._unneeded] = LONG_AGO_NS
        since_ns_N[unneeded] = np.where(since_ns == LONG_AGO_NS, self._kernel.now_ns, since_ns)
        self._unneeded = unneeded

    def _hold(self, eligible: Any, needed: dict[int, int]) -> None:
        """A needed node is not tried for a while. After that it is worth a loop only if anything has changed since its trial."""
        now_ns, recheck_ns, held_ns_N = self._kernel.now_ns, self._options.unremovable_node_recheck_timeout_ns, self._columns.held_ns_N
        first_ns = min((time_ns for time_ns in held_ns_N[eligible].tolist() if time_ns > now_ns), default=NEVER_NS)
        if first_ns <= self._autoscaler.changed_ns + recheck_ns:
            self._wake_at(first_ns, False)
        for row, until_ns in needed.items():
            held_ns_N[row] = now_ns + recheck_ns
            if until_ns:
                self._lapses_ns[row] = max(until_ns, now_ns + recheck_ns)
        if self._lapses_ns:
            self._lapses_ns = {row: time_ns for row, time_ns in self._lapses_ns.items() if time_ns > now_ns}
            self._wake_at(min(self._lapses_ns.values(), default=NEVER_NS), True)

    def _due_ns(self, rows: Any) -> Any:
        """When each of these unneeded nodes may go."""
        options, is_unready = self._options, self._columns.phase_N[rows] == UNREADY
        span_ns = np.where(is_unready, options.scale_down_unready_time_ns, options.scale_down_unneeded_time_ns)
        return np.maximum(self._columns.since_ns_N[rows] + span_ns + 1, self._paused_until_ns)

    # ---- acting --------------------------------------------------------------------------------------------------------------

    def act(self) -> bool:
        """Start the removals that are due, and update the candidates' taints. Returns whether a removal began."""
        removed = []
        if len(self._unneeded) and self._autoscaler.may_act():
            now_ns, due_ns = self._kernel.now_ns, self._due_ns(self._unneeded).tolist()
            if later_ns := [time_ns for time_ns in due_ns if time_ns > now_ns]:
                self._wake_at(min(later_ns), False)
            if len(later_ns) < len(due_ns):
                removed = self._within_limits(self._unneeded[np.array(due_ns) <= now_ns])
        for node in removed:
            self._remove(node)
        if len(self._unneeded) or np.count_nonzero(self._columns.is_marked_N):
            self._update_taints()
        return bool(removed)

    def _within_limits(self, rows: Any) -> list[Node]:
        view, spare, left = self._view, self._spare(), self._left_above_min()
        self._draining &= self._fleet.drains.keys()
        count = self._options.max_scale_down_parallelism - len(self._fleet.drains)
        drain_count = self._options.max_drain_parallelism - len(self._draining)
        chosen: list[Node] = []
        for node in map(view.at.__getitem__, rows.tolist()):
            if len(chosen) >= count or (node.movable and drain_count <= 0):  # the empty nodes come first
                break
            pool, capacity = self._groups[self._columns.group_N[node.row]].offering.pool.name, capacity_of(node.obj)
            if spare[pool] > 0 and all(capacity.get(name, 0) <= amount for name, amount in left.items()):
                chosen.append(node)
                spare[pool] -= 1
                drain_count -= bool(node.movable)
                left = {name: amount - capacity.get(name, 0) for name, amount in left.items()}
        return chosen

    def _left_above_min(self) -> dict[str, int]:
        lows = {name: low for name, (low, _) in resource_limits(self._options).items() if low}
        staying = [node for node in self._view.nodes.values() if self._view.phase(node) != DELETING] if lows else []
        return {name: total_capacity(staying, name) - low for name, low in lows.items()}

    def _remove(self, node: Node) -> None:
        now_ns, was_cordoned = self._kernel.now_ns, bool(node.obj.get("spec", {}).get("unschedulable"))
        state = "unready" if not node.is_ready else "underused" if node.movable else "empty"
        reason = f"{state} for {format_duration((now_ns - int(self._columns.since_ns_N[node.row])) // SECOND * SECOND)}"
        self._fleet.close(node, {"key": TO_BE_DELETED, "value": str(now_ns // SECOND), "effect": "NoSchedule"}, cordons=True)
        self._fleet.drain(node, self._policy, reason, partial(self._failed, node, was_cordoned))
        self.pause(self._options.scale_down_delay_after_delete_ns)
        environment = self._autoscaler.environment
        environment.event(node, "Normal", "ScaleDown", "marked the node as toBeDeleted/unschedulable")
        if node.movable:
            self._draining.add(node.name)
        else:
            environment.event(None, "Normal", "ScaleDownEmpty", f'Scale-down: removing empty node "{node.name}"')

    def _protects(self, pod: Pod) -> int:
        """A Pod may have come, or got an annotation, since the trial. PodDisruptionBudgets are left to the eviction."""
        stay = drain_blocker(self._view, pod, self._options, self._kernel.now_ns)
        return NEVER_NS if stay and stay.reason != "NotEnoughPdb" else 0

    def _failed(self, node: Node, was_cordoned: bool) -> None:
        self._fleet.reopen(node, TO_BE_DELETED, was_cordoned)
        self.pause(self._options.scale_down_delay_after_failure_ns)
        self._autoscaler.environment.event(node, "Warning", "ScaleDownFailed", "failed to drain the node, aborting ScaleDown")

    def _update_taints(self) -> None:
        columns, count_max = self._columns, self._options.max_bulk_soft_taint_count
        rows = ((columns.is_marked_N != (columns.since_ns_N != LONG_AGO_NS)) & (columns.phase_N != DELETING)).nonzero()[0].tolist()
        for row in sorted(rows, key=lambda each: not columns.is_marked_N[each])[:count_max]:
            taint = {"key": CANDIDATE, "value": str(self._kernel.now_ns // SECOND), "effect": "PreferNoSchedule"}
            columns.is_marked_N[row] ^= True
            self._autoscaler.environment.update_node(self._view.at[row], [taint] * int(columns.is_marked_N[row]), [CANDIDATE])

    # ---- explaining ----------------------------------------------------------------------------------------------------------

    def why_stays(self, node: Node) -> Stay:
        """The first rule that keeps a node, in the order in which a loop applies them."""
        options, pool = self._options, self._groups[self._columns.group_N[node.row]].offering.pool
        if not options.scale_down_enabled or not (node.is_ready or options.scale_down_unready_enabled):
            return Stay("ScaleDownDisabled", "the options switch its scale-down off")
        if self._spare()[pool.name] <= 0:
            return Stay("NodeGroupMinSizeReached", f"pool {pool.name} is at its min of {pool.min}")
        with Trial(self._view) as trial:
            unhelped_pods(trial)
            share_N, threshold_N = utilization(self._view, options)
            share, threshold = share_N[node.row], np.broadcast_to(threshold_N, share_N.shape)[node.row]
            if share > threshold:
                return Stay("NotUnderutilized", f"its Pods request {share:.0%} of it, and the threshold is {threshold:.0%}")
            removals, before = Removals(trial, options, self._kernel.now_ns), self._unneeded.tolist()
            before = before[: before.index(node.row)] if node.row in before else before
            removals.attempt_all(np.array([row for row in before if row in self._view.at], np.int64), len(before))
            return removals.attempt(node, explains=True) or self._timer_stay(node)

    def _timer_stay(self, node: Node) -> Stay:
        now_ns = self._kernel.now_ns
        if short := [name for name, left in self._left_above_min().items() if capacity_of(node.obj).get(name, 0) > left]:
            return Stay("MinimalResourceLimitExceeded", f"the cluster would fall below its least {' and '.join(short)}")
        if self._columns.since_ns_N[node.row] == LONG_AGO_NS:
            return Stay("NotUnneededYet", "it could go, and its timer starts when it is next tried")
        due_ns = int(self._due_ns(node.row))
        if due_ns <= now_ns:
            return Stay("Unneeded", "it is unneeded, and goes when the removals before it are done")
        return Stay("NotUnneededLongEnough", f"it is unneeded, and goes in {format_duration(round(due_ns - now_ns, -9))}", due_ns)
