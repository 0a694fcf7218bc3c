"""The scale-down half of Cluster Autoscaler's loop: track how long each node has been unneeded, and remove it when its time is up.

Each loop calls ``plan``, which simulates removals (``scale_down.py``) on a ``Trial``, a set of hypothetical changes that is rolled back. It
then calls ``act``, which removes the nodes that are due.

- The *view* is the autoscaler's model of the cluster, and the *fleet* starts, drains and deletes machines.
- A *row* is a node's index in the scheduler's node table. ``view.at[row]`` is that node, and arrays that end in ``_N`` are indexed by row.
- A *pool* is a configured set of machines with a ``min`` size. Each node group has an *offering*: one type of machine from one pool.
- ``node.movable`` has the Pods that must be evicted before the node is removed. A node without any is *empty*.
- A *blocker* is a reason why a node cannot be drained.

Upstream: core/scaledown/{unneeded,budgets,actuation}.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from kubesim.autoscaler.base import Autoscaler
from kubesim.autoscaler.ca.groups import Group
from kubesim.autoscaler.ca.scale_down import GPU_RESOURCES, TO_BE_DELETED, RemovalSimulator, eligible_rows, utilization
from kubesim.autoscaler.ca.scale_up import filter_out_schedulable, resource_limits, total_capacity
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.drain import NEVER_NS, DrainPolicy
from kubesim.autoscaler.drain_rules import KeepReason, budget_blocker, drain_blocker
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.records import DELETING, LONG_AGO_NS, UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.kernel.time import SECOND, format_duration

CANDIDATE_TAINT = "DeletionCandidateOfClusterAutoscaler"


class ScaleDownController:
    """Keeps the timers of scale-down and removes nodes. ``wake_at(time_ns, is_background)`` schedules the autoscaler's loop."""

    def __init__(self, autoscaler: Autoscaler, options: CaOptions, groups: Sequence[Group], wake_at: Callable[[int, bool], None]) -> None:
        self._autoscaler, self._options, self._groups, self._wake_at = autoscaler, options, groups, wake_at
        self._view, self._fleet, self._kernel = autoscaler.view, autoscaler.fleet, autoscaler.kernel
        self._columns = autoscaler.view.columns
        self._unneeded_since_ns: dict[Node, int] = {}  # in the order in which their removal was simulated
        self._soft_tainted: dict[Node, None] = {}  # an ordered set of the nodes that have CANDIDATE_TAINT
        self._has_minimum = any(group.offering.pool.min for group in groups)
        self._paused_until_ns = LONG_AGO_NS
        self._pausing_flag = ""  # the name of the option that caused the pause
        self._risky: set[Node] = set()  # unneeded nodes whose drain must wait for a PodDisruptionBudget
        self._blocker_expiries_ns: dict[int, int] = {}  # by row: when to recheck a node whose blocker expires
        self._draining: set[str] = set()  # the names of the non-empty nodes that are being removed
        self._failed_drains: set[str] = set()  # node names
        self._policy = DrainPolicy(
            self._protected_until_ns,
            ("ScaleDown", "deleting pod for node scale down"),
            options.node_delete_delay_after_taint_ns,
            options.max_pod_eviction_time_ns,
            grace_seconds_max=options.max_graceful_termination_sec,
        )

    def pause(self, span_ns: int, flag: str) -> None:
        """Remove no node for ``span_ns``. ``flag`` names the responsible option in explanations. The nodes' timers keep running."""
        if self._kernel.now_ns + span_ns > self._paused_until_ns:
            self._paused_until_ns, self._pausing_flag = self._kernel.now_ns + span_ns, flag

    def reset(self) -> None:
        """Forget all unneeded nodes, which restarts their timers."""
        self._unneeded_since_ns = {}

    # ---- planning ------------------------------------------------------------------------------------------------------------

    def _removable_by_pool(self) -> Counter[str]:
        """Return how many more nodes each pool may lose before it reaches its ``min``."""
        sizes = self._fleet.sizes
        removable = Counter({group.offering.pool.name: sizes[group.offering.pool.name] - group.offering.pool.min for group in self._groups})
        for row in self._view.rows(DELETING):
            offering = self._view.at[row].offering
            removable[offering.pool.name if offering else ""] -= 1
        starting_offerings = (self._view.nodes[name].offering for name in self._fleet.starting)
        removable.subtract(offering.pool.name for offering in starting_offerings if offering)
        return removable

    def _eligible_rows(self) -> list[int]:
        rows = eligible_rows(self._view, self._options, self._autoscaler.removes_healthy_nodes)
        if self._failed_drains:
            rows = [row for row in rows if not self._drain_retry_blocker(self._view.at[row])]
        if not (rows and self._has_minimum):
            return rows
        removable = self._removable_by_pool()
        return [row for row in rows if removable[self._groups[self._columns.group_N.item(row)].offering.pool.name] > 0]

    def _drain_retry_blocker(self, node: Node) -> KeepReason | None:
        """Return why a node whose drain failed would fail again, or None. Upstream retries forever instead."""
        blockers = (budget_blocker(self._view, pod) for pod in node.movable.values()) if node.name in self._failed_drains else ()
        return next((KeepReason("ScaleDownFailed", f"its drain failed: {blocker.message}") for blocker in blockers if blocker), None)

    def _simulation_order(self, row: int) -> tuple[bool, int]:
        """Sort key: empty nodes first, then those that have been unneeded for the longest."""
        node = self._view.at[row]
        return bool(node.movable), self._unneeded_since_ns.get(node, NEVER_NS)

    def plan(self, trial: Trial) -> None:
        """Find the unneeded nodes."""
        options, now_ns, previous = self._options, self._kernel.now_ns, self._unneeded_since_ns
        if not options.scale_down_enabled:
            return
        rows = self._eligible_rows()
        if not (rows or previous or self._blocker_expiries_ns):
            return
        recheck_times_ns = list(map(self._columns.held_ns_N.item, rows))  # a node that was found to be needed is skipped until then
        due = sorted([row for row, time_ns in zip(rows, recheck_times_ns) if time_ns <= now_ns], key=self._simulation_order)
        # Limit the search to as many unneeded nodes as the parallelism can remove, and let that number grow only gradually.
        parallelism = options.max_scale_down_parallelism
        loops_until_due = max(options.scale_down_unneeded_time_ns // options.scan_interval_ns, 1)
        count_max = min(len(previous) + 2 * parallelism, parallelism * (loops_until_due + 1))
        removals = RemovalSimulator(trial, options, now_ns) if due else None
        unneeded, needed = removals.attempt_all(due, count_max) if removals else ([], {})
        self._risky = removals.risky if removals else set()
        if len(previous) < len(unneeded) == count_max:  # the search stopped at its limit, so the next loop may find more
            self._wake_at(now_ns, False)
        self._unneeded_since_ns = {node: previous.get(node, now_ns) for node in map(self._view.at.__getitem__, unneeded)}
        next_recheck_ns = min([time_ns for time_ns in recheck_times_ns if time_ns > now_ns], default=NEVER_NS)
        self._postpone_rechecks(next_recheck_ns, needed)

    def _postpone_rechecks(self, next_recheck_ns: int, needed: dict[int, int]) -> None:
        """Exclude the ``needed`` rows from simulation for ``unremovable-node-recheck-timeout``, and schedule the loops that recheck nodes.

        ``needed`` maps each row to the time at which its blocker expires, or to 0. ``next_recheck_ns`` is when the first of the existing
        exclusions ends. A loop is scheduled for that time only if the cluster has changed since that exclusion began.
        """
        now_ns = self._kernel.now_ns
        recheck_ns = self._options.unremovable_node_recheck_timeout_ns
        excluded_until_ns_N = self._columns.held_ns_N
        if next_recheck_ns <= self._autoscaler.changed_ns + recheck_ns:
            self._wake_at(next_recheck_ns, False)
        for row, until_ns in needed.items():
            excluded_until_ns_N[row] = now_ns + recheck_ns
            if until_ns:
                self._blocker_expiries_ns[row] = max(until_ns, now_ns + recheck_ns)
        if self._blocker_expiries_ns:
            self._blocker_expiries_ns = {row: time_ns for row, time_ns in self._blocker_expiries_ns.items() if time_ns > now_ns}
            self._wake_at(min(self._blocker_expiries_ns.values(), default=NEVER_NS), True)

    def _removal_due_ns(self, node: Node) -> int:
        """Return the earliest time at which an unneeded node may be removed."""
        options, is_unready = self._options, self._view.phase(node) == UNREADY
        span_ns = options.scale_down_unready_time_ns if is_unready else options.scale_down_unneeded_time_ns
        return max(self._unneeded_since_ns[node] + span_ns + 1, self._paused_until_ns)

    # ---- acting --------------------------------------------------------------------------------------------------------------

    def act(self, may_remove: bool) -> bool:
        """Start the removals that are due, and update the candidates' taints. Returns whether a removal began."""
        removed = []
        if may_remove and self._unneeded_since_ns and self._autoscaler.may_act():
            now_ns, due_ns = self._kernel.now_ns, list(map(self._removal_due_ns, self._unneeded_since_ns))
            if later_ns := [time_ns for time_ns in due_ns if time_ns > now_ns]:
                self._wake_at(min(later_ns), False)
            if len(later_ns) < len(due_ns):
                removed = self._within_limits([node for node, time_ns in zip(self._unneeded_since_ns, due_ns) if time_ns <= now_ns])
        for node in removed:
            self._remove(node)
        if self._unneeded_since_ns.keys() != self._soft_tainted.keys():
            self._update_taints()
        return bool(removed)

    def _within_limits(self, nodes: list[Node]) -> list[Node]:
        """Return the nodes that the minimum sizes and the limits on parallelism allow to be removed now.

        Empty nodes are chosen first, and nodes whose drain must wait for a PodDisruptionBudget last.
        """
        removable, above_min = self._removable_by_pool(), self._capacity_above_min()
        self._draining &= self._fleet.drains.keys()
        removal_slots = self._options.max_scale_down_parallelism - len(self._fleet.drains)
        drain_slots = self._options.max_drain_parallelism - len(self._draining)
        chosen: list[Node] = []
        for node in sorted(nodes, key=lambda each: (bool(each.movable), each in self._risky)):
            if len(chosen) >= removal_slots or (node.movable and drain_slots <= 0):
                break
            pool, capacity = self._groups[self._columns.group_N[node.row]].offering.pool.name, capacity_of(node.obj)
            if removable[pool] > 0 and all(capacity.get(name, 0) <= amount for name, amount in above_min.items()):
                chosen.append(node)
                removable[pool] -= 1
                drain_slots -= bool(node.movable)
                above_min = {name: amount - capacity.get(name, 0) for name, amount in above_min.items()}
        return chosen

    def _capacity_above_min(self) -> dict[str, int]:
        """Return, for each resource that has a cluster-wide minimum, by how much the cluster's capacity exceeds that minimum."""
        minimums = {name: minimum for name, (minimum, _) in resource_limits(self._options).items() if minimum}
        staying = [node for node in self._view.nodes.values() if self._view.phase(node) != DELETING] if minimums else []
        return {name: total_capacity(staying, name) - minimum for name, minimum in minimums.items()}

    def _remove(self, node: Node) -> None:
        now_ns, was_cordoned = self._kernel.now_ns, bool(node.obj.get("spec", {}).get("unschedulable"))
        usage = "underused" if node.movable else "empty"
        state = usage if node.is_ready else "unready"
        reason = f"{state} for {format_duration((now_ns - self._unneeded_since_ns[node]) // SECOND * SECOND)}"
        self._fleet.close(node, {"key": TO_BE_DELETED, "value": str(now_ns // SECOND), "effect": "NoSchedule"}, cordons=True)
        self._fleet.drain(node, self._policy, reason, partial(self._drain_failed, node, was_cordoned))
        self.pause(self._options.scale_down_delay_after_delete_ns, "scale-down-delay-after-delete")
        environment = self._autoscaler.environment
        environment.event(node, "Normal", "ScaleDown", "marked the node as toBeDeleted/unschedulable")
        if node.movable:
            self._draining.add(node.name)
        else:
            environment.event(None, "Normal", "ScaleDownEmpty", f'Scale-down: removing empty node "{node.name}"')

    def _protected_until_ns(self, pod: Pod) -> int:
        """Return ``NEVER_NS`` if the drain must not evict a Pod, else 0.

        The Pod may have arrived or been annotated after the simulation. PodDisruptionBudgets are left to the Eviction API.
        """
        blocker = drain_blocker(self._view, pod, self._options, self._kernel.now_ns)
        return NEVER_NS if blocker and blocker.reason != "NotEnoughPdb" else 0

    def _drain_failed(self, node: Node, was_cordoned: bool) -> None:
        self._fleet.reopen(node, TO_BE_DELETED, was_cordoned)
        self._failed_drains.add(node.name)
        self.pause(self._options.scale_down_delay_after_failure_ns, "scale-down-delay-after-failure")
        self._autoscaler.environment.event(node, "Warning", "ScaleDownFailed", "failed to drain the node, aborting ScaleDown")

    def _update_taints(self) -> None:
        """Add the candidate taint to unneeded nodes and remove it from others, for at most ``max-bulk-soft-taint-count`` nodes."""
        view, unneeded = self._view, self._unneeded_since_ns
        self._soft_tainted = soft_tainted = {node: None for node in self._soft_tainted if view.at.get(node.row) is node}
        stale = [  # the nodes that have the taint but are needed, or lack it but are unneeded
            node for node in (*soft_tainted, *unneeded) if (node in soft_tainted) != (node in unneeded) and view.phase(node) != DELETING
        ]
        for node in sorted(stale, key=lambda each: (each not in soft_tainted, each.row))[: self._options.max_bulk_soft_taint_count]:
            taint = {"key": CANDIDATE_TAINT, "value": str(self._kernel.now_ns // SECOND), "effect": "PreferNoSchedule"}
            if node in soft_tainted:
                del soft_tainted[node]
            else:
                soft_tainted[node] = None
            self._autoscaler.environment.update_node(node, [taint] if node in soft_tainted else [], [CANDIDATE_TAINT])

    # ---- explaining ----------------------------------------------------------------------------------------------------------

    def why_stays(self, node: Node) -> KeepReason:
        """Return the first rule that prevents a node's removal, in the order in which the loop applies the rules."""
        options, pool = self._options, self._groups[self._columns.group_N[node.row]].offering.pool
        if not options.scale_down_enabled or not (node.is_ready or options.scale_down_unready_enabled):
            flag = "scale-down-unready-enabled" if options.scale_down_enabled else "scale-down-enabled"
            return KeepReason("ScaleDownDisabled", "the options switch its scale-down off", setting=flag)
        if self._removable_by_pool()[pool.name] <= 0:
            return KeepReason(
                "NodeGroupMinSizeReached", f"pool {pool.name} is at its min of {pool.min}", setting=f"min of pool {pool.name}"
            )
        if blocker := self._drain_retry_blocker(node):
            return blocker
        with Trial(self._view) as trial:
            filter_out_schedulable(trial, self._autoscaler.decision_stream)
            share, threshold = utilization(self._view, options).of(node.row)
            if share > threshold:
                has_gpus = any(map(capacity_of(node.obj).get, GPU_RESOURCES))
                flag = "scale-down-gpu-utilization-threshold" if has_gpus else "scale-down-utilization-threshold"
                return KeepReason(
                    "NotUnderutilized", f"its Pods request {share:.0%} of it, and the threshold is {threshold:.0%}", setting=flag
                )
            # Repeat the simulated removals that come before this node's, because their Pods take up space on other nodes.
            earlier = takewhile(lambda each: each is not node, self._unneeded_since_ns)
            earlier_rows = [each.row for each in earlier if self._view.at.get(each.row) is each]
            removals = RemovalSimulator(trial, options, self._kernel.now_ns)
            removals.attempt_all(earlier_rows, len(earlier_rows))
            return removals.attempt(node, explains=True) or self._why_not_removed_yet(node)

    def _why_not_removed_yet(self, node: Node) -> KeepReason:
        now_ns = self._kernel.now_ns
        below_min = [name for name, surplus in self._capacity_above_min().items() if capacity_of(node.obj).get(name, 0) > surplus]
        if below_min:
            flag = "cores-total" if "cpu" in below_min else "memory-total"
            message = f"the cluster would fall below its least {' and '.join(below_min)}"
            return KeepReason("MinimalResourceLimitExceeded", message, setting=flag)
        if node not in self._unneeded_since_ns:
            return KeepReason("NotUnneededYet", "it could go, and its timer starts when it is next tried")
        due_ns = self._removal_due_ns(node)
        if due_ns <= now_ns:
            return KeepReason("Unneeded", "it is unneeded, and goes when the removals before it are done")
        timer = "scale-down-unneeded-time" if node.is_ready else "scale-down-unready-time"
        message = f"it is unneeded, and goes in {format_duration(round(due_ns - now_ns, -9))}"
        return KeepReason("NotUnneededLongEnough", message, due_ns, self._pausing_flag if due_ns == self._paused_until_ns else timer)
