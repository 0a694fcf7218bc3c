"""Karpenter's disruption loop: find a command, check it again after 15 s, launch its replacement, and drain. Also expiry.

Upstream: pkg/controllers/disruption/{controller,queue}.go, nodeclaim/expiration, node/termination.
"""

from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from kubesim.api.meta import labels_of
from kubesim.autoscaler.drain import NEVER_NS, DrainPolicy
from kubesim.autoscaler.drain_rules import DISRUPTED, Stay, do_not_disrupt
from kubesim.autoscaler.environment import Alarm, next_period, whole_tick
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.karpenter.consolidation import Command, Consolidation
from kubesim.autoscaler.karpenter.node_pools import EMPTY, NODE_POOL_LABEL, UNDERUTILIZED, WHEN_EMPTY, NodePool
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import READY, UNREADY, UPCOMING, Node, Pod
from kubesim.kernel.loop import PRIORITY_STANDING
from kubesim.kernel.time import MINUTE, SECOND, format_duration

if TYPE_CHECKING:
    from kubesim.autoscaler.karpenter.autoscaler import Karpenter

POLL_NS, VALIDATION_NS, NOMINATION_NS = 10 * SECOND, 15 * SECOND, 20 * SECOND
METHODS = (Consolidation.emptiness, Consolidation.multi_node, Consolidation.single_node)
EMPTINESS, MULTI_NODE = 0, 1  # in METHODS
REST_NS = 5 * MINUTE


class Disruption:
    """The loop."""

    def __init__(self, autoscaler: "Karpenter", state: State) -> None:
        self._autoscaler, self._state = autoscaler, state
        self._view, self._fleet, self._kernel = autoscaler.view, autoscaler.fleet, autoscaler.kernel
        self._alarm = Alarm(self._kernel, self.loop)
        self._loop_ns = whole_tick(self._kernel.now_ns)
        self._is_awake = True
        self.proposed: Command | None = None  # while it waits for its check
        self._replacing: list[tuple[Command, Node]] = []
        self._rests: dict[int, tuple[int, int]] = {}  # by method: the occupancy's version at its last fruitless pass, and the rest's end
        self._fleet_version = -1
        self._expiries: dict[Node, int] = {}  # the handles of their timers
        self._unwatched: dict[Node, None] = {}  # those without a timer yet
        self._catalogues: object = None  # when they were last looked at
        self._fleet.on_change.append(self._node_came_or_went)
        self._alarm.set(self._loop_ns)

    def wake(self) -> None:
        """Something changed."""
        if self._replacing:
            self._finish_replacements()
        if not self._is_awake:
            self._is_awake = True
            self._wake_at(self._kernel.now_ns)

    def _wake_at(self, time_ns: int, is_background: bool = False) -> None:
        if time_ns < NEVER_NS:
            self._alarm.set(next_period(self._loop_ns, POLL_NS, time_ns), is_background)

    def _decisions(self) -> Consolidation:
        self._state.refresh(self._kernel.now_ns)
        explained = self._autoscaler.told if self._autoscaler.environment.records_events else None
        return Consolidation(self._state, self._kernel.now_ns, self._tell, explained, self._autoscaler.removes_healthy_nodes)

    def _pool(self, node: Node) -> NodePool:
        return self._state.catalogues[self._view.columns.group_N[node.row]].pool

    def _tell(self, node: Node, stay: Stay) -> None:
        reason = stay.reason if stay.reason == "Unconsolidatable" else "DisruptionBlocked"
        self._autoscaler.tell(node.name, node, "Normal", reason, stay.message)
        if stay.until_ns:
            self._wake_at(stay.until_ns, is_background=True)

    # ---- commands ------------------------------------------------------------------------------------------------------------

    def loop(self, first_method: int = 0) -> None:
        """Propose the command of the first method that has one."""
        if self.proposed is not None:
            return
        now_ns = self._loop_ns = self._kernel.now_ns
        decisions, self._is_awake, self._autoscaler.is_awake = self._decisions(), False, False
        self._watch_expiry()
        for index in range(first_method, len(METHODS)) if self._autoscaler.may_act() else ():
            if command := self._try(index, decisions):
                self.proposed, self._is_awake = command, True
                self._kernel.after(VALIDATION_NS, self._validate, command, index)
                return
        if first_method:
            self._wake_at(now_ns)
        self._wake_at(decisions.survey.next_ns)
        for budget in (budget for each in self._state.catalogues for budget in each.pool.budgets):
            self._wake_at(budget.state(now_ns)[1], is_background=True)

    def _try(self, method: int, decisions: Consolidation) -> Command | None:
        """A method that has tried all its candidates in vain rests until Pods or nodes come or go, or the next 5 minutes are over."""
        autoscaler = self._autoscaler
        if self._fleet_version != self._fleet.version:
            self._fleet_version = self._fleet.version
            autoscaler.occupancy_changed(self._kernel.now_ns)
        version, until_ns = self._rests.get(method, (-1, 0))
        if version == autoscaler.occupancy_version and self._kernel.now_ns < until_ns:
            self._wake_at(until_ns)
            return None
        command = METHODS[method](decisions)
        if command is None and method != EMPTINESS and decisions.is_exhaustive(spends=method == MULTI_NODE):
            until_ns = next_period(whole_tick(autoscaler.occupancy_ns), REST_NS, self._kernel.now_ns + 1)
            self._rests[method] = (autoscaler.occupancy_version, until_ns)
        return command

    def _validate(self, proposed: Command, method: int) -> None:
        command, self.proposed = self._decisions().validated(proposed), None
        if command is not None and command.replacement is not None and self._is_over_limit(command.replacement.catalogue):
            self._is_awake = self._autoscaler.is_awake = False
            return
        if command is not None:
            self._execute(command)
        self.loop(0 if command else method + 1)

    def _is_over_limit(self, catalogue: Catalogue) -> bool:
        """Upstream refuses to launch then, and proposes the same command again for ever."""
        exceeded = [name for name, left in self._state.left(catalogue).items() if left < 0]
        for name in exceeded:
            message = f"its nodes exceed spec.limits.{name}, so no replacement can be launched; consolidation stalls, as the real one does"
            self._autoscaler.warn(message, f"NodePool {catalogue.pool.name}")
        return bool(exceeded)

    def _execute(self, command: Command) -> None:
        replacement = None
        if command.replacement is not None:
            replacement = self._autoscaler.launch(command.replacement, f"to replace {_names(command)}")
            if replacement is None:
                return
            self._replacing.append((command, replacement))
            self._autoscaler.environment.event(None, "Normal", "DisruptionLaunching", f"Launching NodeClaim: {command.reason}")
        self._view.columns.held_ns_N[list(command.destinations)] = self._kernel.now_ns + NOMINATION_NS
        for node in command.nodes:
            self._fleet.close(node, DISRUPTED)
            if replacement is None:
                self._drain(node, "empty" if command.reason == EMPTY else "its Pods fit on other nodes")
        if command.replacement is not None:
            self._autoscaler.check_limits([command.replacement])
        if command.reason != EMPTY:
            self._autoscaler.wake(True)  # batches keep a place for the Pods of a tainted node until they are evicted

    def _finish_replacements(self) -> None:
        view = self._view
        for command, replacement in list(self._replacing):
            is_alive = view.nodes.get(replacement.name) is replacement
            if is_alive and view.phase(replacement) == UPCOMING:
                continue
            self._replacing.remove((command, replacement))
            if is_alive:
                view.columns.held_ns_N[replacement.row] = whole_tick(self._kernel.now_ns) + NOMINATION_NS
            for node in command.nodes:
                if view.nodes.get(node.name) is node and is_alive:
                    self._drain(node, f"replaced by the cheaper {replacement.name}")
                elif view.nodes.get(node.name) is node and node.name not in self._fleet.drains:
                    self._fleet.reopen(node, DISRUPTED["key"])

    def _drain(self, node: Node, reason: str, is_chosen: bool = True) -> None:
        grace_ns = self._pool(node).termination_grace_ns if self._view.columns.group_N[node.row] >= 0 else NEVER_NS
        policy = DrainPolicy(self._protects, ("Evicted", f"Evicted pod: {reason}"), force_ns=grace_ns)
        self._autoscaler.environment.event(node, "Normal", "DisruptionTerminating", f"Disrupting Node: {reason}")
        self._fleet.drain(node, policy, reason, is_chosen=is_chosen)

    def _protects(self, pod: Pod) -> int:
        stay = do_not_disrupt(pod, self._kernel.now_ns)
        return 0 if stay is None else stay.until_ns or NEVER_NS

    # ---- removals without a trial --------------------------------------------------------------------------------------------

    def force(self, node: Node, reason: str) -> None:
        """Drain a node at once, outside the disruption budgets. Its Pods get nodes from the next batch."""
        self._fleet.close(node, DISRUPTED)
        self._drain(node, reason, is_chosen=False)
        self._autoscaler.wake(True)

    def _node_came_or_went(self, node: Node, has_come: bool) -> None:
        if has_come:
            self._unwatched[node] = None
        elif node in self._expiries:
            self._kernel.cancel(self._expiries.pop(node))
        else:
            self._unwatched.pop(node, None)

    def _watch_expiry(self) -> None:
        """Keep a background timer for each node that will expire. One that no given NodePool launched ages from the start of the run."""
        view, nodes, self._unwatched = self._view, list(self._unwatched), {}
        if self._catalogues is not self._state.catalogues:
            self._catalogues, nodes = self._state.catalogues, list(view.at.values())
        for node in sorted((each for each in nodes if each not in self._expiries), key=attrgetter("row")):
            if view.columns.group_N[node.row] >= 0 and self._pool(node).expire_after_ns < NEVER_NS:
                is_own = self._state.has_own_pools and NODE_POOL_LABEL in labels_of(node.obj)
                born_ns = node.created_ns if is_own else max(node.created_ns, self._autoscaler.start_ns)
                due_ns = whole_tick(max(born_ns + self._pool(node).expire_after_ns, self._kernel.now_ns))
                self._expiries[node] = self._kernel.at(due_ns, partial(self._expire, node), priority=PRIORITY_STANDING)

    def _expire(self, node: Node) -> None:
        is_managed = self._view.at.get(node.row) is node and self._view.columns.group_N[node.row] >= 0
        if is_managed and self._view.phase(node) in (READY, UNREADY) and self._autoscaler.removes_healthy_nodes:
            for listener in self._autoscaler.on_expiry:
                listener(node.name, max(each.pool.expire_after_ns for each in self._state.catalogues))
            self.force(node, "expired")

    # ---- explaining ----------------------------------------------------------------------------------------------------------

    def why_stays(self, node: Node) -> Stay:
        """The first rule that keeps a node, or the result of trying to consolidate it alone."""
        decisions, pool, now_ns = Consolidation(self._state, self._kernel.now_ns), self._pool(node), self._kernel.now_ns
        reason = EMPTY if self._view.columns.cost_N[node.row] <= 0 else UNDERUTILIZED
        if stay := decisions.blocker(node, reason):
            return stay
        if pool.is_static:
            return Stay("Unconsolidatable", f'NodePool "{pool.name}" is static', setting=pool.setting("replicas"))
        after = pool.setting("disruption.consolidateAfter")
        if pool.consolidate_after_ns == NEVER_NS:
            return Stay("Unconsolidatable", f'NodePool "{pool.name}" has consolidation disabled', setting=after)
        if reason != EMPTY and pool.policy == WHEN_EMPTY:
            message = f'NodePool "{pool.name}" has consolidation policy WhenEmpty, but node is not empty'
            return Stay("Unconsolidatable", message, setting=pool.setting("disruption.consolidationPolicy"))
        outcome = None if reason == EMPTY else decisions.consolidate([node], explains=True)
        if isinstance(outcome, Stay):
            return outcome
        if (settled_ns := self._view.columns.changed_ns_N.item(node.row) + pool.consolidate_after_ns) > now_ns:
            message = f"consolidateAfter ends in {format_duration(round(settled_ns - now_ns, -9))}"
            return Stay("NotConsolidatableYet", message, settled_ns, after)
        if node.row not in decisions.candidate_rows(reason):
            return Stay("Nominated", "it was just planned for other Pods")
        if not decisions.budgets(reason)[self._view.columns.group_N[node.row]]:
            message = f'the disruption budgets of NodePool "{pool.name}" allow no more {reason} nodes now'
            return Stay("DisruptionBudget", message, setting=pool.setting("disruption.budgets"))
        return Stay(
            "Consolidatable", "it can be replaced by a cheaper node" if outcome and outcome.replacement else "it can go, and soon will"
        )


def _names(command: Command) -> str:
    first, count = command.nodes[0].name, len(command.nodes)
    return first if count == 1 else f"{first} and {count - 1} more"
