"""Karpenter's disruption loop, which removes nodes that are empty, underutilized or expired.

1. ``loop`` asks ``consolidation.py`` for a *command*: some nodes to remove, and at most one cheaper node to replace them.
2. ``_validate`` checks the command again 15 s later.
3. ``_execute`` taints the nodes and launches the replacement. The nodes are drained once it is ready, or at once if there is none.

``view`` is the autoscaler's copy of the cluster, and ``fleet`` launches, taints (``mark_for_removal``), untaints (``unmark_for_removal``)
and drains nodes. A catalogue lists what one NodePool can launch. The ``_N`` arrays are indexed by ``node.row``: ``group_N`` has the index
of the node's NodePool or -1, and ``removal_blocked_until_ns_N`` the time until which the node is protected from disruption.

A *background* timer does not keep an otherwise idle simulation running. A *tick* is the time step to which the autoscalers round their
timers.

Upstream: pkg/controllers/disruption/{controller,queue}.go, nodeclaim/expiration, node/termination.
"""

from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from kubesim.api.meta import labels_of
from kubesim.autoscaler.drain import NEVER_NS, DrainPolicy
from kubesim.autoscaler.drain_rules import DISRUPTED_TAINT, KeepReason, do_not_disrupt
from kubesim.autoscaler.environment import Alarm, next_period, round_up_to_tick
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.karpenter.consolidation import Command, Consolidation
from kubesim.autoscaler.karpenter.node_pools import EMPTY, NODE_POOL_LABEL, UNDERUTILIZED, WHEN_EMPTY, NodePool
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import PROBE, READY, UNREADY, UPCOMING, Node, Pod
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import MINUTE, SECOND, format_duration
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.autoscaler.karpenter.autoscaler import Karpenter

POLL_NS = 10 * SECOND  # the period of the loop
VALIDATION_NS = 15 * SECOND  # the wait before a command is checked again and executed
NOMINATION_NS = 20 * SECOND  # how long a node that was chosen for Pods is protected from disruption
METHODS = (Consolidation.emptiness, Consolidation.multi_node, Consolidation.single_node)
EMPTINESS, MULTI_NODE = 0, 1  # indexes into METHODS
METHOD_PAUSE_NS = 5 * MINUTE


class _Pause(NamedTuple):
    """A pause of a consolidation method that found nothing. It ends at ``until_ns``, or when Pods or nodes come or go."""

    occupancy_version: int  # the autoscaler's counter of such changes when the pause began
    until_ns: int


class Disruption:
    """Runs the disruption loop every 10 s, but only while a change or a timer may lead to a new decision.

    ``state`` is what Karpenter keeps between decisions, such as the catalogues.

    The loop goes to sleep by clearing two flags. Without ``autoscaler.is_run_scheduled``, the next change in the cluster calls ``wake``.
    Without ``_is_run_pending``, ``wake`` schedules the loop.
    """

    def __init__(self, autoscaler: "Karpenter", state: State) -> None:
        self._autoscaler, self._state = autoscaler, state
        self._view, self._fleet, self._kernel = autoscaler.view, autoscaler.fleet, autoscaler.kernel
        self._alarm = Alarm(self._kernel, self.loop)
        self._loop_ns = round_up_to_tick(self._kernel.now_ns)  # when the loop last ran
        self._is_run_pending = True  # whether the loop will run soon anyway, so that a change need not schedule it
        self.proposed: Command | None = None  # the command that waits for validation
        self._replacing: list[tuple[Command, Node]] = []  # the commands that wait for their replacement node
        self._method_pauses: dict[int, _Pause] = {}  # by index into METHODS
        self._fleet_version = -1  # ``fleet.version`` when it was last checked for added or removed nodes
        self._expiry_timers: dict[Node, int] = {}  # timer handles
        self._nodes_without_timer: dict[Node, None] = {}  # an ordered set of new nodes that may need an expiry timer
        self._catalogues: object = None  # the list of catalogues for which the expiry timers were last set
        self._fleet.on_change.append(self._on_fleet_change)
        self._alarm.set(self._loop_ns)

    def wake(self) -> None:
        """Handle a change in the cluster: finish the replacements that are ready, and schedule the loop."""
        if self._replacing:
            self._finish_replacements()
        if not self._is_run_pending:
            self._is_run_pending = True
            self._wake_at(self._kernel.now_ns)

    def _wake_at(self, time_ns: int, is_background: bool = False) -> None:
        """Run the loop at its first period that is at or after ``time_ns``."""
        if time_ns < NEVER_NS:
            self._alarm.set(next_period(self._loop_ns, POLL_NS, time_ns), is_background)

    def saved_timers(self) -> Object:
        """Return when each node's ``consolidateAfter`` began, which upstream keeps in its NodeClaim, and the phases of the loop and pauses.

        The phases decide which nodes become candidates in the same run, and so which commands are found.
        """
        view = self._view
        nodes = {name: view.columns.changed_ns_N.item(node.row) for name, node in view.nodes.items() if view.phase(node) != PROBE}
        return {"last_pod_events_ns": nodes, "loop_ns": self._loop_ns, "occupancy_ns": self._autoscaler.occupancy_ns}

    def restore_timers(self, timers: Object) -> None:
        """Go on from the ``saved_timers`` of another run. They start again if the cluster was loaded with an earlier start time."""
        latest_ns = max(timers["loop_ns"], timers["occupancy_ns"], *timers["last_pod_events_ns"].values())
        if latest_ns > round_up_to_tick(self._kernel.now_ns):
            return
        for name, time_ns in timers["last_pod_events_ns"].items():
            if name in self._view.nodes:
                self._view.columns.changed_ns_N[self._view.nodes[name].row] = time_ns
        self._fleet_version = self._fleet.version  # the nodes that were just loaded are no change
        self._autoscaler.occupancy_changed(timers["occupancy_ns"])
        self._loop_ns = timers["loop_ns"]
        self._is_run_pending = True
        self._alarm.cancel()
        self._wake_at(self._kernel.now_ns)

    def _consolidation(self) -> Consolidation:
        self._state.refresh(self._kernel.now_ns)
        last_messages = self._autoscaler.last_event_messages if self._autoscaler.environment.records_events else None
        return Consolidation(self._state, self._kernel.now_ns, self._report_blocked, last_messages, self._autoscaler.removes_healthy_nodes)

    def _pool(self, node: Node) -> NodePool:
        return self._state.catalogues[self._view.columns.group_N[node.row]].pool

    def _report_blocked(self, node: Node, blocker: KeepReason) -> None:
        reason = blocker.reason if blocker.reason == "Unconsolidatable" else "DisruptionBlocked"
        self._autoscaler.record_event(node.name, node, "Normal", reason, blocker.message)
        if blocker.until_ns:
            self._wake_at(blocker.until_ns, is_background=True)

    # ---- commands ------------------------------------------------------------------------------------------------------------

    def loop(self, first_method: int = 0) -> None:
        """Try the ``METHODS`` from ``first_method`` on, and schedule the validation of the first command that one returns."""
        if self.proposed is not None:
            return
        now_ns = self._loop_ns = self._kernel.now_ns
        consolidation = self._consolidation()
        self._is_run_pending = self._autoscaler.is_run_scheduled = False
        self._set_expiry_timers()
        if self._autoscaler.may_act():
            for index in range(first_method, len(METHODS)):
                if command := self._try_method(index, consolidation):
                    self.proposed = command
                    self._is_run_pending = True  # ``_validate`` continues the loop
                    self._kernel.after(VALIDATION_NS, self._validate, command, index)
                    return
        if first_method:  # the skipped methods must be tried in the next period
            self._wake_at(now_ns)
        self._wake_at(consolidation.survey.next_ns)  # when the next node becomes a candidate
        for budget in (budget for each in self._state.catalogues for budget in each.pool.budgets):
            _, next_change_ns = budget.state(now_ns)
            self._wake_at(next_change_ns, is_background=True)

    def _try_method(self, method: int, consolidation: Consolidation) -> Command | None:
        """Run one of the ``METHODS``, unless it is paused.

        A method that has tried all its candidates without success pauses for up to 5 minutes, or until Pods or nodes are added or removed.
        """
        autoscaler = self._autoscaler
        if self._fleet_version != self._fleet.version:
            self._fleet_version = self._fleet.version
            autoscaler.occupancy_changed(self._kernel.now_ns)
        pause = self._method_pauses.get(method)
        if pause is not None and pause.occupancy_version == autoscaler.occupancy_version and self._kernel.now_ns < pause.until_ns:
            self._wake_at(pause.until_ns)
            return None
        command = METHODS[method](consolidation)
        disrupts_nodes_together = method == MULTI_NODE  # each candidate then counts against the disruption budget
        if command is None and method != EMPTINESS and consolidation.is_exhaustive(uses_up_budget=disrupts_nodes_together):
            # The pause ends at the next multiple of 5 minutes since Pods or nodes last changed.
            until_ns = next_period(round_up_to_tick(autoscaler.occupancy_ns), METHOD_PAUSE_NS, self._kernel.now_ns + 1)
            self._method_pauses[method] = _Pause(autoscaler.occupancy_version, until_ns)
        return command

    def _validate(self, proposed: Command, method: int) -> None:
        """Execute a proposed command if it is still valid, and restart the loop. Otherwise continue with the next method."""
        command = self._consolidation().validated(proposed)
        self.proposed = None
        if command is None:
            self.loop(first_method=method + 1)
        elif command.replacement is not None and self._is_over_limit(command.replacement.catalogue):
            self._is_run_pending = self._autoscaler.is_run_scheduled = False  # stop until the cluster changes
        else:
            self._execute(command)
            self.loop()

    def _is_over_limit(self, catalogue: Catalogue) -> bool:
        """Return whether a NodePool exceeds its limits, and warn if so. Upstream then launches nothing and repeats the command forever."""
        exceeded = [name for name, left in self._state.remaining_limits(catalogue).items() if left < 0]
        for name in exceeded:
            message = f"its nodes exceed spec.limits.{name}, so no replacement can be launched; consolidation stalls, as the real one does"
            self._autoscaler.warn(message, f"NodePool {catalogue.pool.name}")
        return bool(exceeded)

    def _execute(self, command: Command) -> None:
        """Taint a command's nodes. Launch its replacement, or drain the nodes at once if it needs none."""
        replacement = None
        if command.replacement is not None:
            replacement = self._autoscaler.launch(command.replacement, f"to replace {_describe_nodes(command)}")
            if replacement is None:
                return
            self._replacing.append((command, replacement))
            self._autoscaler.environment.event(None, "Normal", "DisruptionLaunching", f"Launching NodeClaim: {command.reason}")
        self._view.columns.removal_blocked_until_ns_N[list(command.destinations)] = self._kernel.now_ns + NOMINATION_NS
        for node in command.nodes:
            self._fleet.mark_for_removal(node, DISRUPTED_TAINT)
            if replacement is None:
                self._drain(node, "empty" if command.reason == EMPTY else "its Pods fit on other nodes")
        if command.replacement is not None:
            self._autoscaler.check_limits([command.replacement])
        if command.reason != EMPTY:
            self._autoscaler.wake(has_new_pod=True)  # provisioning reserves capacity for a tainted node's Pods until they are evicted

    def _finish_replacements(self) -> None:
        """Drain the old nodes of each command whose replacement is ready. If the replacement is gone, untaint them instead."""
        view = self._view
        for command, replacement in list(self._replacing):
            is_alive = view.nodes.get(replacement.name) is replacement
            if is_alive and view.phase(replacement) == UPCOMING:
                continue
            self._replacing.remove((command, replacement))
            if is_alive:
                view.columns.removal_blocked_until_ns_N[replacement.row] = round_up_to_tick(self._kernel.now_ns) + NOMINATION_NS
            for node in command.nodes:
                if view.nodes.get(node.name) is not node:  # it is gone already
                    continue
                if is_alive:
                    self._drain(node, f"replaced by the cheaper {replacement.name}")
                elif node.name not in self._fleet.drains:
                    self._fleet.unmark_for_removal(node, DISRUPTED_TAINT["key"])

    def _drain(self, node: Node, reason: str, is_voluntary: bool = True) -> None:
        """Evict a node's Pods and terminate it. ``is_voluntary`` is False for a forced removal: an expiry or a spot interruption."""
        grace_ns = self._pool(node).termination_grace_ns if self._view.columns.group_N[node.row] >= 0 else NEVER_NS
        policy = DrainPolicy(self._protected_until_ns, ("Evicted", f"Evicted pod: {reason}"), force_ns=grace_ns)
        self._autoscaler.environment.event(node, "Normal", "DisruptionTerminating", f"Disrupting Node: {reason}")
        self._fleet.drain(node, policy, reason, is_voluntary=is_voluntary)

    def _protected_until_ns(self, pod: Pod) -> int:
        """Return until when a Pod's do-not-disrupt annotation prevents its eviction, or 0 if it does not."""
        blocker = do_not_disrupt(pod, self._kernel.now_ns)
        if blocker is None:
            return 0
        return blocker.until_ns or NEVER_NS  # 0 means that the annotation does not expire

    # ---- forced removals: expiry and interruption ----------------------------------------------------------------------------

    def force(self, node: Node, reason: str) -> None:
        """Drain a node immediately, ignoring the NodePool's disruption budgets. The next provisioning batch finds nodes for its Pods."""
        self._fleet.mark_for_removal(node, DISRUPTED_TAINT)
        self._drain(node, reason, is_voluntary=False)
        self._autoscaler.wake(has_new_pod=True)

    def _on_fleet_change(self, node: Node, is_added: bool) -> None:
        if is_added:
            self._nodes_without_timer[node] = None
        elif node in self._expiry_timers:
            self._kernel.cancel(self._expiry_timers.pop(node))
        else:
            self._nodes_without_timer.pop(node, None)

    def _set_expiry_timers(self) -> None:
        """Set a background timer for each node that will expire.

        A node's age counts from its creation only if it is labelled with a user-defined NodePool. Otherwise it counts from the start of the
        run at the earliest.
        """
        view = self._view
        nodes = list(self._nodes_without_timer)
        self._nodes_without_timer = {}
        if self._catalogues is not self._state.catalogues:  # the NodePools have changed, so any node may need a timer now
            self._catalogues = self._state.catalogues
            nodes = list(view.at.values())  # ``view.at`` maps each row to its node
        for node in sorted((each for each in nodes if each not in self._expiry_timers), key=attrgetter("row")):
            if view.columns.group_N[node.row] >= 0 and self._pool(node).expire_after_ns < NEVER_NS:
                is_from_user_pool = self._state.has_node_pool_objects and NODE_POOL_LABEL in labels_of(node.obj)
                age_origin_ns = node.created_ns if is_from_user_pool else max(node.created_ns, self._autoscaler.start_ns)
                due_ns = round_up_to_tick(max(age_origin_ns + self._pool(node).expire_after_ns, self._kernel.now_ns))
                self._expiry_timers[node] = self._kernel.at(due_ns, partial(self._expire, node), priority=PRIORITY_BACKGROUND)

    def _expire(self, node: Node) -> None:
        is_managed = self._view.at.get(node.row) is node and self._view.columns.group_N[node.row] >= 0
        if not is_managed or not self._autoscaler.removes_healthy_nodes:
            return
        if self._view.phase(node) == UPCOMING:  # it is just joining the cluster; a slower launch has been abandoned by now
            self._expiry_timers[node] = self._kernel.after(SECOND, self._expire, node, priority=PRIORITY_BACKGROUND)
        elif self._view.phase(node) in (READY, UNREADY):
            self._fleet.report_timeout(node)
            for listener in self._autoscaler.on_expiry:
                longest_lifetime_ns = max(each.pool.expire_after_ns for each in self._state.catalogues)
                listener(node.name, longest_lifetime_ns)
            self.force(node, "expired")

    # ---- explaining ----------------------------------------------------------------------------------------------------------

    def keep_reason_of(self, node: Node) -> KeepReason:
        """Return the first rule that prevents a node's removal, or else the result of trying to consolidate it alone."""
        now_ns = self._kernel.now_ns
        consolidation = Consolidation(self._state, now_ns)
        pool = self._pool(node)
        eviction_cost = self._view.columns.cost_N[node.row]  # of all its Pods
        reason = EMPTY if eviction_cost <= 0 else UNDERUTILIZED
        if blocker := consolidation.blocker(node, reason):
            return blocker
        if blocker := _node_pool_blocker(pool, is_empty=(reason == EMPTY)):
            return blocker
        outcome = None if reason == EMPTY else consolidation.explain(node)
        if isinstance(outcome, KeepReason):
            return outcome
        last_pod_change_ns = self._view.columns.changed_ns_N.item(node.row)
        consolidatable_ns = last_pod_change_ns + pool.consolidate_after_ns
        if consolidatable_ns > now_ns:
            wait_ns = round(consolidatable_ns - now_ns, -9)  # to whole seconds
            message = f"consolidateAfter ends in {format_duration(wait_ns)}"
            return KeepReason("NotConsolidatableYet", message, consolidatable_ns, pool.setting("disruption.consolidateAfter"))
        if node.row not in consolidation.candidate_rows(reason):
            return KeepReason("Nominated", "it was just planned for other Pods")
        if not consolidation.budgets(reason)[self._view.columns.group_N[node.row]]:
            message = f'the disruption budgets of NodePool "{pool.name}" allow no more {reason} nodes now'
            return KeepReason("DisruptionBudget", message, setting=pool.setting("disruption.budgets"))
        message = "it can be replaced by a cheaper node" if outcome and outcome.replacement else "it can go, and soon will"
        return KeepReason("Consolidatable", message)


def _node_pool_blocker(pool: NodePool, is_empty: bool) -> KeepReason | None:
    """Return the setting of a NodePool that forbids consolidating one of its nodes, or None."""
    if pool.is_static:
        return KeepReason("Unconsolidatable", f'NodePool "{pool.name}" is static', setting=pool.setting("replicas"))
    if pool.consolidate_after_ns == NEVER_NS:
        message = f'NodePool "{pool.name}" has consolidation disabled'
        return KeepReason("Unconsolidatable", message, setting=pool.setting("disruption.consolidateAfter"))
    if pool.policy == WHEN_EMPTY and not is_empty:
        message = f'NodePool "{pool.name}" has consolidation policy WhenEmpty, but node is not empty'
        return KeepReason("Unconsolidatable", message, setting=pool.setting("disruption.consolidationPolicy"))
    return None


def _describe_nodes(command: Command) -> str:
    first, count = command.nodes[0].name, len(command.nodes)
    return first if count == 1 else f"{first} and {count - 1} more"
