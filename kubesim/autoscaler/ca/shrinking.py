"""The scale-down half of the loop: for how long each node has been unneeded, and its removal when that is long enough.

Upstream: core/scaledown/{unneeded,budgets,actuation}.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from kubesim.autoscaler.base import Autoscaler
from kubesim.autoscaler.ca.groups import Group
from kubesim.autoscaler.ca.scale_down import GPUS, TO_BE_DELETED, Removals, eligible_rows, utilization
from kubesim.autoscaler.ca.scale_up import resource_limits, total_capacity, unhelped_pods
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.drain import NEVER_NS, DrainPolicy
from kubesim.autoscaler.drain_rules import Stay, budget_blocker, drain_blocker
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
        self._unneeded: dict[Node, int] = {}  # since when, in the order of their trials
        self._marked: dict[Node, None] = {}  # those with the taint of a deletion candidate
        self._has_minimum = any(group.offering.pool.min for group in groups)
        self._paused_until_ns, self._pausing_flag = LONG_AGO_NS, ""
        self._risky: set[Node] = set()  # see ``Removals``
        self._lapses_ns: dict[int, int] = {}  # by row: when a blocker ends by itself
        self._draining: set[str] = set()
        self._undrained: set[str] = set()  # the nodes whose drain failed
        self._policy = DrainPolicy(
            self._protects,
            ("ScaleDown", "deleting pod for node scale down"),
            options.node_delete_delay_after_taint_ns,
            options.max_pod_eviction_time_ns,
            grace_seconds_max=options.max_graceful_termination_sec,
        )

    def pause(self, span_ns: int, flag: str) -> None:
        """Remove nothing for the time that a flag gives. The nodes' timers keep running."""
        if self._kernel.now_ns + span_ns > self._paused_until_ns:
            self._paused_until_ns, self._pausing_flag = self._kernel.now_ns + span_ns, flag

    def reset(self) -> None:
        """No node is unneeded."""
        self._unneeded = {}

    # ---- planning ------------------------------------------------------------------------------------------------------------

    def _spare(self) -> Counter[str]:
        """How many nodes each pool may lose."""
        sizes = self._fleet.sizes
        spare = Counter({group.offering.pool.name: sizes[group.offering.pool.name] - group.offering.pool.min for group in self._groups})
        for row in self._view.rows(DELETING):
            offering = self._view.at[row].offering
            spare[offering.pool.name if offering else ""] -= 1
        spare.subtract(offering.pool.name for name in self._fleet.starting if (offering := self._view.nodes[name].offering))
        return spare

    def _eligible_rows(self) -> list[int]:
        rows = eligible_rows(self._view, self._options, self._autoscaler.removes_healthy_nodes)
        if self._undrained:
            rows = [row for row in rows if not self._refusal(self._view.at[row])]
        if not (rows and self._has_minimum):
            return rows
        spare = self._spare()
        return [row for row in rows if spare[self._groups[self._columns.group_N.item(row)].offering.pool.name] > 0]

    def _refusal(self, node: Node) -> Stay | None:
        """Why another drain would fail like the last. Upstream tries again without end."""
        stays = (budget_blocker(self._view, pod) for pod in node.movable.values()) if node.name in self._undrained else ()
        return next((Stay("ScaleDownFailed", f"its drain failed: {stay.message}") for stay in stays if stay), None)

    def _rank(self, row: int) -> tuple[bool, int]:
        """Empty nodes first, then those that have been unneeded for the longest."""
        node = self._view.at[row]
        return bool(node.movable), self._unneeded.get(node, NEVER_NS)

    def plan(self, trial: Trial) -> None:
        """Find the unneeded nodes."""
        options, now_ns, before = self._options, self._kernel.now_ns, self._unneeded
        if not options.scale_down_enabled:
            return
        rows = self._eligible_rows()
        if not (rows or before or self._lapses_ns):
            return
        held_ns = list(map(self._columns.held_ns_N.item, rows))
        due = sorted([row for row, time_ns in zip(rows, held_ns) if time_ns <= now_ns], key=self._rank)
        parallelism, loops = options.max_scale_down_parallelism, max(options.scale_down_unneeded_time_ns // options.scan_interval_ns, 1)
        count_max = min(len(before) + 2 * parallelism, parallelism * (loops + 1))
        removals = Removals(trial, options, now_ns) if due else None
        unneeded, needed = removals.attempt_all(due, count_max) if removals else ([], {})
        self._risky = removals.risky if removals else set()
        if len(before) < len(unneeded) == count_max:
            self._wake_at(now_ns, False)
        self._unneeded = {node: before.get(node, now_ns) for node in map(self._view.at.__getitem__, unneeded)}
        self._hold(min([time_ns for time_ns in held_ns if time_ns > now_ns], default=NEVER_NS), needed)

    def _hold(self, first_ns: int, needed: dict[int, int]) -> None:
        """A needed node is not tried for a while. After that it is worth a loop only if anything has changed since its trial.

        ``first_ns`` is when the first of the earlier holds ends.
        """
        now_ns, recheck_ns, held_ns_N = self._kernel.now_ns, self._options.unremovable_node_recheck_timeout_ns, self._columns.held_ns_N
        if first_ns <= self._autoscaler.changed_ns + recheck_ns:
            self._wake_at(first_ns, False)
        for row, until_ns in needed.items():
            held_ns_N[row] = now_ns + recheck_ns
            if until_ns:
                self._lapses_ns[row] = max(until_ns, now_ns + recheck_ns)
        if self._lapses_ns:
            self._lapses_ns = {row: time_ns for row, time_ns in self._lapses_ns.items() if time_ns > now_ns}
            self._wake_at(min(self._lapses_ns.values(), default=NEVER_NS), True)

    def _due_ns(self, node: Node) -> int:
        """When an unneeded node may go."""
        options, is_unready = self._options, self._view.phase(node) == UNREADY
        span_ns = options.scale_down_unready_time_ns if is_unready else options.scale_down_unneeded_time_ns
        return max(self._unneeded[node] + span_ns + 1, self._paused_until_ns)

    # ---- acting --------------------------------------------------------------------------------------------------------------

    def act(self, may_remove: bool) -> bool:
        """Start the removals that are due, and update the candidates' taints. Returns whether a removal began."""
        removed = []
        if may_remove and self._unneeded and self._autoscaler.may_act():
            now_ns, due_ns = self._kernel.now_ns, list(map(self._due_ns, self._unneeded))
            if later_ns := [time_ns for time_ns in due_ns if time_ns > now_ns]:
                self._wake_at(min(later_ns), False)
            if len(later_ns) < len(due_ns):
                removed = self._within_limits([node for node, time_ns in zip(self._unneeded, due_ns) if time_ns <= now_ns])
        for node in removed:
            self._remove(node)
        if self._unneeded.keys() != self._marked.keys():
            self._update_taints()
        return bool(removed)

    def _within_limits(self, nodes: list[Node]) -> list[Node]:
        """Those to remove now: the empty ones first, and last those whose drain must wait for a PodDisruptionBudget."""
        spare, left = self._spare(), self._left_above_min()
        self._draining &= self._fleet.drains.keys()
        count = self._options.max_scale_down_parallelism - len(self._fleet.drains)
        drain_count = self._options.max_drain_parallelism - len(self._draining)
        chosen: list[Node] = []
        for node in sorted(nodes, key=lambda each: (bool(each.movable), each in self._risky)):
            if len(chosen) >= count or (node.movable and drain_count <= 0):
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
        reason = f"{state} for {format_duration((now_ns - self._unneeded[node]) // SECOND * SECOND)}"
        self._fleet.close(node, {"key": TO_BE_DELETED, "value": str(now_ns // SECOND), "effect": "NoSchedule"}, cordons=True)
        self._fleet.drain(node, self._policy, reason, partial(self._failed, node, was_cordoned))
        self.pause(self._options.scale_down_delay_after_delete_ns, "scale-down-delay-after-delete")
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
        self._undrained.add(node.name)
        self.pause(self._options.scale_down_delay_after_failure_ns, "scale-down-delay-after-failure")
        self._autoscaler.environment.event(node, "Warning", "ScaleDownFailed", "failed to drain the node, aborting ScaleDown")

    def _update_taints(self) -> None:
        view, unneeded = self._view, self._unneeded
        self._marked = marked = {node: None for node in self._marked if view.at.get(node.row) is node}
        stale = [node for node in (*marked, *unneeded) if (node in marked) != (node in unneeded) and view.phase(node) != DELETING]
        for node in sorted(stale, key=lambda each: (each not in marked, each.row))[: self._options.max_bulk_soft_taint_count]:
            taint = {"key": CANDIDATE, "value": str(self._kernel.now_ns // SECOND), "effect": "PreferNoSchedule"}
            if node in marked:
                del marked[node]
            else:
                marked[node] = None
            self._autoscaler.environment.update_node(node, [taint] * (node in marked), [CANDIDATE])

    # ---- explaining ----------------------------------------------------------------------------------------------------------

    def why_stays(self, node: Node) -> Stay:
        """The first rule that keeps a node, in the order in which a loop applies them."""
        options, pool = self._options, self._groups[self._columns.group_N[node.row]].offering.pool
        if not options.scale_down_enabled or not (node.is_ready or options.scale_down_unready_enabled):
            flag = "scale-down-unready-enabled" if options.scale_down_enabled else "scale-down-enabled"
            return Stay("ScaleDownDisabled", "the options switch its scale-down off", setting=flag)
        if self._spare()[pool.name] <= 0:
            return Stay("NodeGroupMinSizeReached", f"pool {pool.name} is at its min of {pool.min}", setting=f"min of pool {pool.name}")
        if stay := self._refusal(node):
            return stay
        with Trial(self._view) as trial:
            unhelped_pods(trial, self._autoscaler.draws)
            share, threshold = utilization(self._view, options).of(node.row)
            if share > threshold:
                has_gpus = any(map(capacity_of(node.obj).get, GPUS))
                flag = "scale-down-gpu-utilization-threshold" if has_gpus else "scale-down-utilization-threshold"
                return Stay("NotUnderutilized", f"its Pods request {share:.0%} of it, and the threshold is {threshold:.0%}", setting=flag)
            earlier = takewhile(lambda each: each is not node, self._unneeded)
            before = [each.row for each in earlier if self._view.at.get(each.row) is each]
            removals = Removals(trial, options, self._kernel.now_ns)
            removals.attempt_all(before, len(before))
            return removals.attempt(node, explains=True) or self._timer_stay(node)

    def _timer_stay(self, node: Node) -> Stay:
        now_ns = self._kernel.now_ns
        if short := [name for name, left in self._left_above_min().items() if capacity_of(node.obj).get(name, 0) > left]:
            flag = "cores-total" if "cpu" in short else "memory-total"
            return Stay("MinimalResourceLimitExceeded", f"the cluster would fall below its least {' and '.join(short)}", setting=flag)
        if node not in self._unneeded:
            return Stay("NotUnneededYet", "it could go, and its timer starts when it is next tried")
        due_ns = self._due_ns(node)
        if due_ns <= now_ns:
            return Stay("Unneeded", "it is unneeded, and goes when the removals before it are done")
        timer = "scale-down-unneeded-time" if node.is_ready else "scale-down-unready-time"
        message = f"it is unneeded, and goes in {format_duration(round(due_ns - now_ns, -9))}"
        return Stay("NotUnneededLongEnough", message, due_ns, self._pausing_flag if due_ns == self._paused_until_ns else timer)
