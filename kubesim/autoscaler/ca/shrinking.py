"""The scale-down half of Cluster Autoscaler's loop: track how long each node has been unneeded, and remove it when its time is up.

Each loop has two steps:

1. ``plan`` simulates the removal of underutilized nodes (``scale_down.py``). A node whose Pods fit elsewhere is *unneeded*, and its timer
   starts or keeps running. A node that is needed is not simulated again for a while.
2. ``act`` drains and deletes the nodes whose timer has expired, and gives the other unneeded nodes a PreferNoSchedule taint.

``view`` is the autoscaler's copy of the cluster, and ``fleet`` taints, drains and deletes machines. A node's row indexes ``view.at`` and
the ``_N`` arrays. A node is *empty* if it has no Pods to evict (``node.movable``). A *blocker* is a reason why a node cannot be drained,
such as a PodDisruptionBudget. An *offering* is a pool's machines in one zone with one capacity type.

Upstream: core/scaledown/{unneeded,budgets,actuation}.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile
from operator import attrgetter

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
from kubesim.kernel.time import SECOND, format_duration, time_after
from kubesim.workload.pools import Pool

CANDIDATE_TAINT = "DeletionCandidateOfClusterAutoscaler"
_FOREGROUND, _BACKGROUND = False, True  # the values of ``is_background`` for ``wake_at``


class ScaleDownController:
    """Keeps the timers of scale-down and removes nodes.

    ``groups`` are the node groups. ``wake_at(time_ns, is_background)`` schedules the autoscaler's loop; a background wake-up does not keep
    the cluster from counting as idle.
    """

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
            protected_until_ns=self._protected_until_ns,
            event=("ScaleDown", "deleting pod for node scale down"),
            delay_ns=options.node_delete_delay_after_taint_ns,
            give_up_ns=options.max_pod_eviction_time_ns,
            grace_seconds_max=options.max_graceful_termination_sec,
        )

    def pause(self, span_ns: int, flag: str) -> None:
        """Remove no node for ``span_ns``. ``flag`` names the responsible option in explanations. The nodes' timers keep running."""
        if self._kernel.now_ns + span_ns > self._paused_until_ns:
            self._paused_until_ns, self._pausing_flag = self._kernel.now_ns + span_ns, flag

    def reset(self) -> None:
        """Forget all unneeded nodes, which restarts their timers."""
        self._unneeded_since_ns = {}

    def _pool_of(self, row: int) -> Pool:
        """Return a node's pool: the configured set of machines that it belongs to, which has a ``min`` size."""
        group: Group = self._groups[self._columns.group_N.item(row)]
        return group.offering.pool

    # ---- planning ------------------------------------------------------------------------------------------------------------

    def _removable_by_pool(self) -> Counter[str]:
        """Return how many more nodes each pool may lose before it reaches its ``min``."""
        sizes = self._fleet.sizes
        removable = Counter({group.offering.pool.name: sizes[group.offering.pool.name] - group.offering.pool.min for group in self._groups})
        for row in self._view.rows(DELETING):
            offering = self._view.at[row].offering
            removable[offering.pool.name if offering else ""] -= 1
        # Nodes that are still starting do not count towards the minimum either.
        starting_offerings = (self._view.nodes[name].offering for name in self._fleet.starting)
        removable.subtract(offering.pool.name for offering in starting_offerings if offering)
        return removable

    def _eligible_rows(self) -> list[int]:
        """Return the underutilized nodes, except those whose drain would fail again or whose pool is at its minimum size."""
        rows = eligible_rows(self._view, self._options, self._autoscaler.removes_healthy_nodes)
        if self._failed_drains:
            rows = [row for row in rows if not self._drain_retry_blocker(self._view.at[row])]
        if not (rows and self._has_minimum):
            return rows
        removable = self._removable_by_pool()
        group_of = self._columns.group_N.item
        return [row for row in rows if removable[self._groups[group_of(row)].offering.pool.name] > 0]

    def _drain_retry_blocker(self, node: Node) -> KeepReason | None:
        """Return why a node whose drain failed would fail again, or None. Upstream retries forever instead."""
        if node.name not in self._failed_drains:
            return None
        for pod in node.movable.values():
            if blocker := budget_blocker(self._view, pod):
                return KeepReason("ScaleDownFailed", f"its drain failed: {blocker.message}")
        return None

    def _simulation_order(self, row: int) -> tuple[bool, int]:
        """Sort key: empty nodes first, then those that have been unneeded for the longest."""
        node = self._view.at[row]
        return bool(node.movable), self._unneeded_since_ns.get(node, NEVER_NS)

    def plan(self, trial: Trial) -> None:
        """Find the unneeded nodes, and start or keep their timers. The simulated removals are made in ``trial``, which is undone later."""
        if not self._options.scale_down_enabled:
            return
        now_ns = self._kernel.now_ns
        previous_timers = self._unneeded_since_ns
        rows = self._eligible_rows()
        if not (rows or previous_timers or self._blocker_expiries_ns):
            return
        # A node that was found to be needed is skipped until its recheck time.
        recheck_times_ns = list(map(self._columns.removal_blocked_until_ns_N.item, rows))
        due_rows = [row for row, time_ns in zip(rows, recheck_times_ns) if time_ns <= now_ns]
        next_recheck_ns = min([time_ns for time_ns in recheck_times_ns if time_ns > now_ns], default=NEVER_NS)
        unneeded, needed = self._simulate_removals(trial, due_rows)
        self._unneeded_since_ns = {node: previous_timers.get(node, now_ns) for node in map(self._view.at.__getitem__, unneeded)}
        self._postpone_rechecks(next_recheck_ns, needed)

    def _simulate_removals(self, trial: Trial, rows: list[int]) -> tuple[list[int], dict[int, int]]:
        """Return the unneeded rows, and for each needed row the time at which the reason to keep it expires, or 0."""
        if not rows:
            self._risky = set()
            return [], {}
        options, now_ns = self._options, self._kernel.now_ns
        previous_count = len(self._unneeded_since_ns)
        # Limit the search to as many unneeded nodes as the parallelism can remove, and let that number grow only gradually.
        parallelism = options.max_scale_down_parallelism
        loops_until_due = max(options.scale_down_unneeded_time_ns // options.scan_interval_ns, 1)
        count_max = min(previous_count + 2 * parallelism, parallelism * (loops_until_due + 1))
        rows = sorted(rows, key=self._simulation_order)
        simulator = RemovalSimulator(trial, options, now_ns)
        unneeded, needed = simulator.attempt_all(rows, count_max)
        self._risky = simulator.risky
        if len(unneeded) == count_max and count_max > previous_count:  # the limit may still be growing, so the next loop may find more
            self._wake_at(now_ns, _FOREGROUND)
        return unneeded, needed

    def _postpone_rechecks(self, next_recheck_ns: int, needed: dict[int, int]) -> None:
        """Exclude the ``needed`` rows from simulation for ``unremovable-node-recheck-timeout``, and schedule the loops that recheck nodes.

        ``needed`` maps each row to the time at which its blocker expires, or to 0. ``next_recheck_ns`` is when the first of the existing
        exclusions ends. A loop is scheduled for that time only if the cluster has changed since that exclusion began.
        """
        now_ns = self._kernel.now_ns
        recheck_ns = self._options.unremovable_node_recheck_timeout_ns
        excluded_until_ns_N = self._columns.removal_blocked_until_ns_N
        if next_recheck_ns < NEVER_NS and next_recheck_ns <= self._autoscaler.changed_ns + recheck_ns:
            self._wake_at(next_recheck_ns, _FOREGROUND)
        for row, until_ns in needed.items():
            excluded_until_ns_N[row] = time_after(now_ns, recheck_ns)
            if until_ns:
                self._blocker_expiries_ns[row] = max(until_ns, now_ns + recheck_ns)
        if self._blocker_expiries_ns:
            self._blocker_expiries_ns = {row: time_ns for row, time_ns in self._blocker_expiries_ns.items() if time_ns > now_ns}
            self._wake_at(min(self._blocker_expiries_ns.values(), default=NEVER_NS), _BACKGROUND)

    def _removal_due_ns(self, node: Node) -> int:
        """Return the earliest time at which an unneeded node may be removed."""
        options, is_unready = self._options, self._view.phase(node) == UNREADY
        span_ns = options.scale_down_unready_time_ns if is_unready else options.scale_down_unneeded_time_ns
        return max(self._unneeded_since_ns[node] + span_ns + 1, self._paused_until_ns)  # + 1: the span must be exceeded

    # ---- acting --------------------------------------------------------------------------------------------------------------

    def act(self, may_remove: bool) -> bool:
        """Start the removals that are due, and update the candidates' taints. Returns whether a removal began."""
        removed = []
        if may_remove and self._unneeded_since_ns and self._autoscaler.may_act():
            now_ns = self._kernel.now_ns
            due_times_ns = list(map(self._removal_due_ns, self._unneeded_since_ns))
            future_times_ns = [time_ns for time_ns in due_times_ns if time_ns > now_ns]
            if future_times_ns:
                self._wake_at(min(future_times_ns), _FOREGROUND)
            if len(future_times_ns) < len(due_times_ns):  # some nodes are due now
                due_nodes = [node for node, time_ns in zip(self._unneeded_since_ns, due_times_ns) if time_ns <= now_ns]
                removed = self._within_limits(due_nodes)
        for node in removed:
            self._remove(node)
        if self._unneeded_since_ns.keys() != self._soft_tainted.keys():
            self._update_taints()
        return bool(removed)

    def _within_limits(self, nodes: list[Node]) -> list[Node]:
        """Return the nodes that the minimum sizes and the limits on parallelism allow to be removed now.

        Empty nodes are chosen first, and nodes whose drain must wait for a PodDisruptionBudget last.
        """
        removable = self._removable_by_pool()
        above_min = self._capacity_above_min()
        self._draining &= self._fleet.drains.keys()  # forget the drains that have ended
        removal_slots = self._options.max_scale_down_parallelism - len(self._fleet.drains)
        drain_slots = self._options.max_drain_parallelism - len(self._draining)
        chosen: list[Node] = []
        for node in sorted(nodes, key=lambda each: (bool(each.movable), each in self._risky)):
            if len(chosen) >= removal_slots or (node.movable and drain_slots <= 0):
                break
            pool = self._pool_of(node.row).name
            capacity = capacity_of(node.obj)
            if removable[pool] > 0 and all(capacity.get(name, 0) <= amount for name, amount in above_min.items()):
                chosen.append(node)
                removable[pool] -= 1
                if node.movable:
                    drain_slots -= 1
                above_min = {name: amount - capacity.get(name, 0) for name, amount in above_min.items()}
        return chosen

    def _capacity_above_min(self) -> dict[str, int]:
        """Return, for each resource that has a cluster-wide minimum, by how much the cluster's capacity exceeds that minimum."""
        minimums = {name: minimum for name, (minimum, _) in resource_limits(self._options).items() if minimum}
        staying = [node for node in self._view.nodes.values() if self._view.phase(node) != DELETING] if minimums else []
        return {name: total_capacity(staying, name) - minimum for name, minimum in minimums.items()}

    def _remove(self, node: Node) -> None:
        """Taint and cordon a node, and start the drain that ends with its deletion."""
        now_ns = self._kernel.now_ns
        was_cordoned = bool(node.obj.get("spec", {}).get("unschedulable"))
        usage = "underused" if node.movable else "empty"
        state = usage if node.is_ready else "unready"
        unneeded_seconds = (now_ns - self._unneeded_since_ns[node]) // SECOND
        reason = f"{state} for {format_duration(unneeded_seconds * SECOND)}"
        self._fleet.mark_for_removal(node, {"key": TO_BE_DELETED, "value": str(now_ns // SECOND), "effect": "NoSchedule"}, cordons=True)
        self._fleet.drain(node, self._policy, reason, partial(self._drain_failed, node, was_cordoned))
        self.pause(self._options.scale_down_delay_after_delete_ns, "scale-down-delay-after-delete")
        environment = self._autoscaler.environment
        environment.event(node, "Normal", "ScaleDown", "marked the node as toBeDeleted/unschedulable")
        if node.movable:
            self._draining.add(node.name)
        else:
            # Without a subject, the Event refers to the autoscaler's status ConfigMap.
            environment.event(None, "Normal", "ScaleDownEmpty", f'Scale-down: removing empty node "{node.name}"')

    def _protected_until_ns(self, pod: Pod) -> int:
        """Return ``NEVER_NS`` if the drain must not evict a Pod, else 0.

        The Pod may have arrived or been annotated after the simulation. PodDisruptionBudgets are left to the Eviction API.
        """
        blocker = drain_blocker(self._view, pod, self._options, self._kernel.now_ns)
        return NEVER_NS if blocker and blocker.reason != "NotEnoughPdb" else 0

    def _drain_failed(self, node: Node, was_cordoned: bool) -> None:
        self._fleet.unmark_for_removal(node, TO_BE_DELETED, was_cordoned)
        self._failed_drains.add(node.name)
        self.pause(self._options.scale_down_delay_after_failure_ns, "scale-down-delay-after-failure")
        self._autoscaler.environment.event(node, "Warning", "ScaleDownFailed", "failed to drain the node, aborting ScaleDown")

    def _update_taints(self) -> None:
        """Add the candidate taint to unneeded nodes and remove it from others, for at most ``max-bulk-soft-taint-count`` nodes."""
        view, unneeded = self._view, self._unneeded_since_ns
        tainted = {node: None for node in self._soft_tainted if view.at.get(node.row) is node}  # without the nodes that are gone
        self._soft_tainted = tainted
        to_untaint = [node for node in tainted if node not in unneeded and view.phase(node) != DELETING]
        to_taint = [node for node in unneeded if node not in tainted and view.phase(node) != DELETING]
        to_update = sorted(to_untaint, key=attrgetter("row")) + sorted(to_taint, key=attrgetter("row"))
        for node in to_update[: self._options.max_bulk_soft_taint_count]:
            if node in tainted:
                del tainted[node]
                self._autoscaler.environment.update_node(node, remove=[CANDIDATE_TAINT])
            else:
                tainted[node] = None
                taint = {"key": CANDIDATE_TAINT, "value": str(self._kernel.now_ns // SECOND), "effect": "PreferNoSchedule"}
                self._autoscaler.environment.update_node(node, add=[taint], remove=[CANDIDATE_TAINT])

    # ---- explaining ----------------------------------------------------------------------------------------------------------

    def keep_reason_of(self, node: Node) -> KeepReason:
        """Return the first rule that prevents a node's removal, in the order in which the loop applies the rules."""
        options = self._options
        pool = self._pool_of(node.row)
        if not options.scale_down_enabled or not (node.is_ready or options.scale_down_unready_enabled):
            flag = "scale-down-unready-enabled" if options.scale_down_enabled else "scale-down-enabled"
            return KeepReason("ScaleDownDisabled", "the options switch its scale-down off", setting=flag)
        if self._removable_by_pool()[pool.name] <= 0:
            return KeepReason(
                "NodeGroupMinSizeReached", f"pool {pool.name} is at its min of {pool.min}", setting=f"min of pool {pool.name}"
            )
        if blocker := self._drain_retry_blocker(node):
            return blocker
        return self._why_needed(node) or self._why_not_removed_yet(node)

    def _why_needed(self, node: Node) -> KeepReason | None:
        """Repeat the loop's simulation for one node. Return why the node is needed, or None if it is not."""
        options = self._options
        with Trial(self._view) as trial:
            filter_out_schedulable(trial, self._autoscaler.decision_stream)  # places the pending Pods that fit on existing nodes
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
            return removals.attempt(node, explains=True)

    def _why_not_removed_yet(self, node: Node) -> KeepReason:
        """Return what delays or prevents the removal of a node whose Pods fit elsewhere."""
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
        message = f"it is unneeded, and goes in {format_duration(round(due_ns - now_ns, -9))}"  # rounded to seconds
        flag = self._pausing_flag if due_ns == self._paused_until_ns else timer
        return KeepReason("NotUnneededLongEnough", message, due_ns, flag)
