"""Karpenter's consolidation decisions: find a command that removes some nodes, or replaces them with one cheaper node.

As upstream, there are three methods. ``emptiness`` removes empty nodes, ``multi_node`` tries several nodes together, and ``single_node``
tries one at a time. The last two call ``consolidate``, which simulates moving the nodes' Pods. That succeeds if the Pods fit on the other
nodes plus at most one new node, which must be cheaper than the old ones. ``disruption.py`` executes the commands.

A NodePool's *catalogue* lists its *choices* (instance type, zone and capacity type), cheapest first. The new node is a ``Claim``, whose
``choices_C`` is a mask over those choices. ``catalogue.pool`` is the NodePool, whereas ``offering.pool`` is an instance type.

``_N`` arrays have an entry per row. ``group_N`` has the index of each node's NodePool. A ``KeepReason`` says why a node stays, and its
``setting`` names what the user could change. A ``Batch`` is one run of Karpenter's scheduler.

A *budget* is the number of a NodePool's nodes that may still be disrupted. Only ``view.budgets`` means PodDisruptionBudgets.

Upstream: pkg/controllers/disruption.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, islice, zip_longest
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.autoscaler.removal_precheck import RemovalPrecheck
from kubesim._core.autoscaler.search import Search
from kubesim.autoscaler.drain_rules import KeepReason, disruption_blocker, node_blocker
from kubesim.autoscaler.karpenter.batch import Batch
from kubesim.autoscaler.karpenter.causes import blamed_rules
from kubesim.autoscaler.karpenter.claims import Claim
from kubesim.autoscaler.karpenter.node_pools import BALANCED, EMPTY, UNDERUTILIZED, WHEN_EMPTY
from kubesim.autoscaler.karpenter.preferences import Relaxations
from kubesim.autoscaler.karpenter.reasons import cheapest_excluded, why_failed
from kubesim.autoscaler.karpenter.screen import make_precheck
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.options import SPOT_TO_SPOT
from kubesim.autoscaler.records import DO_NOT_DISRUPT, UPCOMING, Node
from kubesim.autoscaler.trial import Trial
from kubesim.workload.pools import SPOT

MULTI_NODE_CANDIDATES_MAX = 101
SPOT_TYPES_MIN = 15  # replacing one spot node with another requires this many cheaper instance types
BALANCE_MIN = 0.5  # see ``_balance_blocker``


class Command(NamedTuple):
    """Nodes to remove, after launching ``replacement`` if there is one. ``destinations`` are the existing nodes planned for their Pods."""

    reason: str
    nodes: Sequence[Node]
    replacement: Claim | None = None
    destinations: Sequence[int] = ()


class Consolidation:
    """Computes the consolidation decisions at one moment.

    Args:
        state: Karpenter's state.
        now_ns: The current time.
        on_blocked: Called with each node that cannot be consolidated on its own, and the reason.
        explained: The names of the nodes whose reason has been reported already. None means that no reasons are needed.
        takes_ready: If False, only unready nodes are candidates.
    """

    def __init__(
        self,
        state: State,
        now_ns: int,
        on_blocked: Callable[[Node, KeepReason], object] = lambda *_: None,
        explained: Container[str] | None = None,
        takes_ready: bool = True,
    ) -> None:
        self._state = state
        self._view = state.view  # the autoscaler's copy of the cluster; ``at`` maps a row to its node
        self._now_ns = now_ns
        self._on_blocked = on_blocked
        self._explained = explained
        self._columns = state.view.columns
        self.survey = state.survey(takes_ready, now_ns)  # the candidate rows, split into empty and occupied ones
        self._budgets: dict[str, list[int]] = {}
        self._has_made_precheck = False
        self._cached_precheck: RemovalPrecheck | None = None

    def _searches(self) -> tuple[Search, Search]:
        """Return two searches for a destination node: one for the candidates' Pods, and one for all other Pods.

        The first excludes the nodes whose ``consolidateAfter`` has not passed.
        """
        everywhere = self._state.destinations()
        return self.survey.without_recently_changed(everywhere), everywhere

    def _precheck(self) -> RemovalPrecheck | None:
        """Return a cheap test that rules out removals whose simulation is certain to fail, or None if it does not apply to this cluster."""
        if not self._has_made_precheck:
            self._cached_precheck = make_precheck(self._state, *self._searches())
            self._has_made_precheck = True
        return self._cached_precheck

    # ---- candidates ----------------------------------------------------------------------------------------------------------

    def budgets(self, reason: str) -> list[int]:
        """Return how many more nodes of each NodePool its disruption budgets allow to be disrupted for ``reason``."""
        if reason not in self._budgets:
            # ``survey.counts`` has each NodePool's number of ready nodes, and of nodes that are disrupted already.
            self._budgets[reason] = [
                max(each.pool.allowed_disruptions(reason, ready + disrupted, self._now_ns) - disrupted, 0)
                for each, (ready, disrupted) in zip(self._state.catalogues, self.survey.counts)
            ]
        return self._budgets[reason].copy()

    def candidate_rows(self, reason: str) -> list[int]:
        """Return the candidates, before ``blocker`` is checked. Those that save the most per eviction cost come first."""
        if reason == EMPTY:
            return self.survey.empty
        when_empty_pools = [each.index for each in self._state.catalogues if each.pool.policy == WHEN_EMPTY]
        if not when_empty_pools:
            return self.survey.occupied
        return [row for row in self.survey.occupied if self._columns.group_N.item(row) not in when_empty_pools]

    def blocker(self, node: Node, reason: str) -> KeepReason | None:
        """Return what forbids the disruption of a node, or None."""
        if keep_reason := node_blocker(node.obj, DO_NOT_DISRUPT):
            return keep_reason
        if self._view.do_not_disrupt_uids or self._view.budgets:  # the cluster has do-not-disrupt Pods or PodDisruptionBudgets
            for pod in node.pods.values():
                if keep_reason := disruption_blocker(self._view, pod, self._now_ns):
                    return keep_reason
        if node.offering is None and reason != EMPTY:
            return KeepReason("Unconsolidatable", "its instance type is not among the pools, so its price is unknown")
        return None

    def _unblocked_nodes(self, rows: Iterable[int], reason: str, budgets: list[int], uses_up_budget: bool) -> Iterator[Node]:
        """Yield the nodes that may be disrupted and whose NodePool has budget left. With ``uses_up_budget``, each reduces ``budgets``."""
        node_at, pool_of = self._view.at, self._columns.group_N.item
        pods_may_block = bool(self._view.do_not_disrupt_uids or self._view.budgets)
        for row in rows:
            node, pool = node_at[row], pool_of(row)
            if not budgets[pool]:
                if not any(budgets):
                    return
                continue
            # ``is_protected`` means that the node has an annotation against its removal.
            may_be_blocked = pods_may_block or node.is_protected or node.offering is None
            keep_reason = self.blocker(node, reason) if may_be_blocked else None
            if keep_reason:
                self._on_blocked(node, keep_reason)
            else:
                if uses_up_budget:
                    budgets[pool] -= 1
                yield node

    def is_exhaustive(self, uses_up_budget: bool) -> bool:
        """Return whether there are underutilized candidates, and the disruption budgets allow all of them to be tried.

        ``uses_up_budget`` is True if the candidates are disrupted together, so that each counts against the budget.
        """
        rows = self.candidate_rows(UNDERUTILIZED)
        budgets = self.budgets(UNDERUTILIZED)
        never_runs_out = not uses_up_budget and all(budgets)
        unlimited_budgets = [1] * len(budgets)  # never reduced, so that every unblocked candidate is seen
        has_candidates = False
        for node in self._unblocked_nodes(rows, UNDERUTILIZED, unlimited_budgets, uses_up_budget=False):
            if never_runs_out:
                return True
            pool = self._columns.group_N.item(node.row)
            if not budgets[pool]:
                return False
            if uses_up_budget:
                budgets[pool] -= 1
            has_candidates = True
        return has_candidates

    # ---- the three consolidation methods -------------------------------------------------------------------------------------

    def emptiness(self) -> Command | None:
        """Return a command that removes as many empty nodes as the budgets allow, or None."""
        rows = self.candidate_rows(EMPTY)
        nodes = list(self._unblocked_nodes(rows, EMPTY, self.budgets(EMPTY), uses_up_budget=True)) if rows else []
        return Command(EMPTY, nodes) if nodes else None

    def multi_node(self) -> Command | None:
        """Find by binary search the longest prefix of the candidates that can be removed, or replaced by one cheaper node."""
        rows = self.candidate_rows(UNDERUTILIZED)
        unblocked = self._unblocked_nodes(rows, UNDERUTILIZED, self.budgets(UNDERUTILIZED), uses_up_budget=True)
        nodes = list(islice(unblocked, MULTI_NODE_CANDIDATES_MAX))
        best = None
        low, high = 1, len(nodes) - 1  # bounds on the index of the prefix's last node; a prefix has at least two nodes
        while low <= high:
            middle = (low + high) // 2
            prefix = nodes[: middle + 1]
            precheck = self._precheck()
            may_succeed = precheck is None or precheck.is_possible(prefix)
            outcome = self.consolidate(prefix, fails_fast=True) if may_succeed else None
            if isinstance(outcome, Command):
                best = outcome
                low = middle + 1
            else:
                high = middle - 1
        return best

    def single_node(self) -> Command | None:
        """Find the first candidate that can be removed or replaced by a cheaper node. NodePools alternate, in a random order."""
        rows, budgets = self.candidate_rows(UNDERUTILIZED), self.budgets(UNDERUTILIZED)
        if not rows or not any(budgets):
            return None
        if len(budgets) > 1:
            rows = self._interleave_node_pools(rows, len(budgets))
        for node in self._unblocked_nodes(self._prechecked_rows(rows), UNDERUTILIZED, budgets, uses_up_budget=False):
            needs_no_reason = self._explained is None or node.name in self._explained
            outcome = self.consolidate([node], fails_fast=needs_no_reason)
            if isinstance(outcome, Command):
                return outcome
            if not needs_no_reason:
                self._on_blocked(node, outcome)
        return None

    def _interleave_node_pools(self, rows: list[int], pool_count: int) -> list[int]:
        """Reorder the rows: the first of each NodePool, then the second of each, and so on. The NodePools are shuffled."""
        by_pool: list[list[int]] = [[] for _ in range(pool_count)]
        for row in rows:
            by_pool[self._columns.group_N.item(row)].append(row)
        self._state.make_stream().shuffle(by_pool)
        return [row for row in chain.from_iterable(zip_longest(*by_pool)) if row is not None]

    def _prechecked_rows(self, rows: list[int]) -> Iterator[int]:
        """Yield the rows that the precheck cannot rule out, and those whose reason must still be computed for an Event."""
        precheck = self._precheck()
        index = 0
        while True:
            if precheck is not None:
                index = precheck.first_possible(rows, index, self._explained)
            if index >= len(rows):
                return
            yield rows[index]
            index += 1

    def validated(self, command: Command) -> Command | None:
        """Check an earlier command against the current state, and return it, or None if it is no longer valid.

        A command for empty nodes is reduced to the nodes that still qualify. Any other command must be valid as a whole.
        """
        rows = self.candidate_rows(command.reason)
        remaining_rows = (node.row for node in command.nodes if node.row in rows and self._view.at[node.row] is node)
        nodes = list(self._unblocked_nodes(remaining_rows, command.reason, self.budgets(command.reason), uses_up_budget=True))
        if command.reason == EMPTY:
            return command._replace(nodes=nodes) if nodes else None
        if len(nodes) < len(command.nodes):
            return None
        outcome = self._simulate(nodes, should_abort=lambda claims: len(claims) > 1)
        if isinstance(outcome, KeepReason):
            return None
        planned, needed = command.replacement, outcome.replacement
        if planned is None or needed is None:
            is_valid = planned is None and needed is None
        else:  # every instance type that was planned must still suit the Pods
            is_valid = _instance_types(planned) <= _instance_types(needed)
        return command if is_valid else None

    # ---- simulating the removal of a set of nodes ----------------------------------------------------------------------------

    def consolidate(self, nodes: Sequence[Node], explains: bool = False, fails_fast: bool = False) -> Command | KeepReason:
        """Return the command that removes these nodes, or the reason why there is none.

        ``explains`` gives a detailed reason. With ``fails_fast``, the reason may not be the first one that applies.
        """
        price = sum(self._columns.price_N.item(node.row) for node in nodes)

        def should_abort(claims: list[Claim]) -> bool:
            """Return whether a second new node is needed, or even the cheapest choice for the first would save nothing."""
            if len(claims) > 1:
                return True
            if not (fails_fast and claims):
                return False
            cheapest_choice = claims[0].choices_C.argmax()  # the first True in the mask
            return bool(claims[0].catalogue.price_C[cheapest_choice] >= price)

        outcome = self._simulate(nodes, None if explains else should_abort)
        if isinstance(outcome, KeepReason):
            return outcome
        claim = outcome.replacement
        cheaper = cheapest_excluded(claim, price) if claim and explains else None  # a cheaper offering that a setting rules out
        keep_reason = self._price_blocker(outcome)
        if keep_reason and cheaper and not keep_reason.setting:
            return keep_reason._replace(setting=f"{cheaper.setting}, which rules out {cheaper.offering}")
        return keep_reason or outcome

    def explain(self, node: Node) -> Command | KeepReason:
        """Like ``consolidate`` for one node, in detail. If no setting of Karpenter keeps the node, look for a rule of its Pods."""
        outcome = self.consolidate([node], explains=True)
        if isinstance(outcome, Command) or outcome.setting:
            return outcome
        return outcome._replace(setting=blamed_rules(node, self._state.relaxations, partial(self._could_go, node)))

    def _could_go(self, node: Node, relaxations: Relaxations) -> bool:
        outcome = self._simulate([node], lambda claims: len(claims) > 1, relaxations)
        return isinstance(outcome, Command) and self._price_blocker(outcome) is None

    def _price_blocker(self, command: Command) -> KeepReason | None:
        """Return why a command would save too little, or None. Its replacement is narrowed to the cheaper instance types."""
        keep_reason = self._restrict_to_cheaper(command.replacement, command.nodes) if command.replacement else None
        return keep_reason or self._balance_blocker(command)

    def _simulate(
        self, nodes: Sequence[Node], should_abort: Callable[[list[Claim]], bool] | None, relaxations: Relaxations | None = None
    ) -> Command | KeepReason:
        """Reschedule the Pods of these nodes. If ``should_abort`` is None, all Pods are tried and a failure is explained in full."""
        state, leaving = self._state, {node.row for node in nodes}
        with Trial(self._view) as trial:
            batch = state.batch(trial, state.placeable_pending_pods(), nodes, relaxations)
            for_moved_pods, everywhere = self._searches()
            for row in leaving:
                everywhere.set_open(row, False)
                for_moved_pods.set_open(row, False)
            batch.solve(lambda pod: for_moved_pods if pod.node and pod.node.row in leaving else everywhere, should_abort)
            if problem := self._failure_message(batch, leaving, explains=should_abort is None):
                return KeepReason("Unconsolidatable", problem)
        replacement = next(iter(batch.claims), None)
        return Command(UNDERUTILIZED, nodes, replacement, destinations=sorted(set(batch.placed.values())))

    def _failure_message(self, batch: Batch, leaving: set[int], explains: bool) -> str:
        """Return upstream's message for why a simulated removal failed, or "" if it succeeded."""
        if stuck := next((pod for pod in batch.failed if pod.node is not None), None):
            return f"Not all pods would schedule, {stuck.info.key}" + (f" => {why_failed(batch, stuck)}" if explains else "")
        for pod, row in batch.placed.items():
            # An UPCOMING node is launched, but not ready yet.
            if self._columns.phase_N[row] == UPCOMING and pod.node is not None and pod.node.row in leaving:
                return f"Not all pods would schedule, {pod.info.key} => would schedule against uninitialized node/{self._view.at[row].name}"
        return f"Can't remove without creating {len(batch.claims)} candidates" if len(batch.claims) > 1 else ""

    def _restrict_to_cheaper(self, claim: Claim, nodes: Sequence[Node]) -> KeepReason | None:
        """Narrow a replacement to the instance types whose highest price is below that of the nodes. Return the reason on failure."""
        catalogue = claim.catalogue
        prices = self._columns.price_N[[node.row for node in nodes]].tolist()
        has_spot = bool(np.any(claim.choices_C & catalogue.is_spot_C))
        is_spot_to_spot = has_spot and all(node.offering and node.offering.capacity_type == SPOT for node in nodes)
        if is_spot_to_spot and SPOT_TO_SPOT not in self._state.options.feature_gates:
            message = f"{SPOT_TO_SPOT} is disabled, can't replace a spot node with a spot node"
            return KeepReason("Unconsolidatable", message, setting="feature-gates")
        worst_C = _worst_price_C(claim)
        is_cheaper_C = worst_C < sum(prices) - 1e-12  # the margin keeps a rounding error from counting as a saving
        claim.choices_C = claim.choices_C & is_cheaper_C
        if is_spot_to_spot:
            claim.choices_C &= catalogue.is_spot_C
        if len(nodes) > 1:
            # Replacing several nodes by one of their own types amounts to removing the others. Require something cheaper than that.
            claim_types = _instance_types(claim)
            same_type_prices = (price for node, price in zip(nodes, prices) if node.offering and node.offering.pool.name in claim_types)
            claim.choices_C &= worst_C < min(same_type_prices, default=np.inf)
        if np.any(claim.choices_C & catalogue.is_spot_C):  # if spot is possible, do not fall back to on-demand
            claim.choices_C &= catalogue.is_spot_C
        if not claim.choices_C.any() or not catalogue.has_min_values(claim.choices_C):
            setting = f"minValues of NodePool {catalogue.pool.name}" if claim.choices_C.any() else ""
            return KeepReason("Unconsolidatable", "Can't replace with a cheaper node", setting=setting)
        if is_spot_to_spot and len(nodes) == 1:
            count = len(_instance_types(claim))
            if count < SPOT_TYPES_MIN:
                message = f"{SPOT_TO_SPOT} requires {SPOT_TYPES_MIN} cheaper instance type options than the current candidate, got {count}"
                return KeepReason("Unconsolidatable", message)
        return None

    def _balance_blocker(self, command: Command) -> KeepReason | None:
        """Apply the Balanced policy, and return the reason if it rejects the command.

        The fraction of a NodePool's price that is saved must be at least half the fraction of its disruption cost that is incurred.
        """
        columns, claim = self._columns, command.replacement
        for catalogue in self._state.catalogues:
            if catalogue.pool.policy != BALANCED:
                continue
            removed_rows = np.array([node.row for node in command.nodes])
            removed_price = columns.price_N[removed_rows].sum()
            in_pool_N = columns.group_N == catalogue.index
            removed_in_pool = removed_rows[in_pool_N[removed_rows]]
            if not len(removed_in_pool) or not removed_price:
                continue
            replacement_price = claim.catalogue.price_C[claim.choices_C].min() if claim else 0
            # The saving is shared among the NodePools in proportion to the price of their removed nodes.
            saving = (removed_price - replacement_price) * columns.price_N[removed_in_pool].sum() / removed_price
            # Disrupting a node costs 1, plus the eviction costs of its Pods.
            disrupted_fraction = (1 + columns.cost_N[removed_in_pool]).sum() / (1 + columns.cost_N[in_pool_N]).sum()
            if saving < BALANCE_MIN * disrupted_fraction * columns.price_N[in_pool_N].sum():
                message = "The saving is too small for the disruption under the Balanced policy"
                return KeepReason("Unconsolidatable", message, setting=catalogue.pool.setting("disruption.consolidationPolicy"))
        return None


def _instance_types(claim: Claim) -> set[str]:
    return {claim.catalogue.choices[choice].offering.pool.name for choice in claim.choices_C.nonzero()[0].tolist()}


def _worst_price_C(claim: Claim) -> Any:
    """Return, for each choice, the highest price of its instance type in the claim. Only spot prices count if the type has any."""
    catalogue = claim.catalogue
    highest = np.zeros((2, len(catalogue.choices)))  # row 0 is on-demand and row 1 is spot; the column is the instance type
    chosen = claim.choices_C.nonzero()[0]
    # The choices are sorted by price, so the last value that is written to each cell is the highest.
    highest[catalogue.is_spot_C[chosen].astype(int), catalogue.type_C[chosen]] = catalogue.price_C[chosen]
    highest_on_demand, highest_spot = highest[0], highest[1]
    return np.where(highest_spot > 0, highest_spot, highest_on_demand)[catalogue.type_C]
