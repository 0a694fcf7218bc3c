"""The disruption decisions: which nodes are candidates, and which command removes or replaces some of them. Nothing is changed.

Dimension key: N rows of the node table, C choices of a catalogue. Upstream: pkg/controllers/disruption.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import chain, islice, zip_longest
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.autoscaler.search import Search
from kubesim._core.autoscaler.vacancy import Vacancy
from kubesim.autoscaler.drain_rules import Stay, disruption_blocker, node_blocker
from kubesim.autoscaler.karpenter.batch import Batch
from kubesim.autoscaler.karpenter.claims import Claim
from kubesim.autoscaler.karpenter.node_pools import BALANCED, EMPTY, UNDERUTILIZED, WHEN_EMPTY
from kubesim.autoscaler.karpenter.reasons import ruled_out, why_failed
from kubesim.autoscaler.karpenter.screen import make_screen
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.options import SPOT_TO_SPOT
from kubesim.autoscaler.records import DO_NOT_DISRUPT, UPCOMING, Node
from kubesim.autoscaler.trial import Trial
from kubesim.workload.pools import SPOT

SET_SIZE_MAX = 101
SPOT_TYPES_MIN = 15
BALANCE_MIN = 0.5


class Command(NamedTuple):
    """Remove nodes, after launching a replacement if there is one. ``destinations`` are the rows planned for their Pods."""

    reason: str
    nodes: Sequence[Node]
    replacement: Claim | None = None
    destinations: Sequence[int] = ()


class Consolidation:
    """The decisions at one moment. ``tell`` gets each single node that must stay, with the reason.

    ``explained`` names the nodes that need no reason any more; None means all. Without ``takes_ready`` only unready nodes go.
    """

    def __init__(
        self,
        state: State,
        now_ns: int,
        tell: Callable[[Node, Stay], object] = lambda *_: None,
        explained: Container[str] | None = None,
        takes_ready: bool = True,
    ) -> None:
        self._state, self._view, self._now_ns, self._tell, self._explained = state, state.view, now_ns, tell, explained
        self._columns, self.survey = state.view.columns, state.survey(takes_ready, now_ns)
        self._budgets: dict[str, list[int]] = {}
        self._screens: list[Vacancy | None] = []  # made when it is first needed

    def _searches(self) -> tuple[Search, Search]:
        """The rows for the candidates' Pods, and those for other Pods. A node within its consolidateAfter takes only the others."""
        everywhere = self._state.destinations()
        return self.survey.settled(everywhere), everywhere

    def _screen(self) -> Vacancy | None:
        if not self._screens:
            self._screens.append(make_screen(self._state, *self._searches()))
        return self._screens[0]

    # ---- candidates ----------------------------------------------------------------------------------------------------------

    def budgets(self, reason: str) -> list[int]:
        """How many more nodes of each NodePool may be disrupted for a reason."""
        if reason not in self._budgets:
            self._budgets[reason] = [
                max(each.pool.allowed_disruptions(reason, ready + disrupted, self._now_ns) - disrupted, 0)
                for each, (ready, disrupted) in zip(self._state.catalogues, self.survey.counts)
            ]
        return self._budgets[reason].copy()

    def candidate_rows(self, reason: str) -> list[int]:
        """The rows that may be disrupted unless ``blocker`` says otherwise: those that save most for their Pods' cost first."""
        if reason == EMPTY:
            return self.survey.empty
        kept = [each.index for each in self._state.catalogues if each.pool.policy == WHEN_EMPTY]
        return [row for row in self.survey.occupied if self._columns.group_N.item(row) not in kept] if kept else self.survey.occupied

    def blocker(self, node: Node, reason: str) -> Stay | None:
        """What on a node forbids its disruption."""
        if stay := node_blocker(node.obj, DO_NOT_DISRUPT):
            return stay
        for pod in node.pods.values() if self._view.undisruptable or self._view.budgets else ():
            if stay := disruption_blocker(self._view, pod, self._now_ns):
                return stay
        if node.offering is None and reason != EMPTY:
            return Stay("Unconsolidatable", "its instance type is not among the pools, so its price is unknown")
        return None

    def _unblocked(self, rows: Iterable[int], reason: str, budgets: list[int], spends: bool) -> Iterator[Node]:
        at, group_of, has_rules = self._view.at, self._columns.group_N.item, bool(self._view.undisruptable or self._view.budgets)
        for row in rows:
            node, pool = at[row], group_of(row)
            if not budgets[pool]:
                if not any(budgets):
                    return
            elif (has_rules or node.is_protected or node.offering is None) and (stay := self.blocker(node, reason)):
                self._tell(node, stay)
            else:
                budgets[pool] -= spends
                yield node

    def is_exhaustive(self, spends: bool) -> bool:
        """Whether a search for underutilized nodes has candidates, and no budget keeps any from it. ``spends``: it tries them together."""
        rows, budgets, has_candidates = self.candidate_rows(UNDERUTILIZED), self.budgets(UNDERUTILIZED), False
        takes_all = not spends and all(budgets)
        for node in self._unblocked(rows, UNDERUTILIZED, [1] * len(budgets), spends=False):
            pool = self._columns.group_N.item(node.row)
            if takes_all or not budgets[pool]:
                return takes_all
            budgets[pool] -= spends
            has_candidates = True
        return has_candidates

    # ---- methods -------------------------------------------------------------------------------------------------------------

    def emptiness(self) -> Command | None:
        """All empty nodes that the budgets allow."""
        rows = self.candidate_rows(EMPTY)
        nodes = list(self._unblocked(rows, EMPTY, self.budgets(EMPTY), spends=True)) if rows else []
        return Command(EMPTY, nodes) if nodes else None

    def multi_node(self) -> Command | None:
        """The longest prefix of the candidates, by binary search, that can go or become one cheaper node."""
        rows = self.candidate_rows(UNDERUTILIZED)
        nodes = list(islice(self._unblocked(rows, UNDERUTILIZED, self.budgets(UNDERUTILIZED), spends=True), SET_SIZE_MAX))
        low, high, best = 1, len(nodes) - 1, None
        while low <= high:
            middle = (low + high) // 2
            screen, prefix = self._screen(), nodes[: middle + 1]
            outcome = self.consolidate(prefix, hurries=True) if screen is None or screen.is_possible(prefix) else None
            if isinstance(outcome, Command):
                low, best = middle + 1, outcome
            else:
                high = middle - 1
        return best

    def single_node(self) -> Command | None:
        """The first candidate that can go or become a cheaper node, taking the NodePools in turn, in a random order."""
        rows, budgets = self.candidate_rows(UNDERUTILIZED), self.budgets(UNDERUTILIZED)
        if not rows or not any(budgets):
            return None
        if len(budgets) > 1:
            by_pool: list[list[int]] = [[] for _ in budgets]
            for row in rows:
                by_pool[self._columns.group_N.item(row)].append(row)
            self._state.draws().shuffle(by_pool)
            rows = [row for row in chain.from_iterable(zip_longest(*by_pool)) if row is not None]
        for node in self._unblocked(self._screened(rows), UNDERUTILIZED, budgets, spends=False):
            is_explained = self._explained is None or node.name in self._explained
            outcome = self.consolidate([node], hurries=is_explained)
            if isinstance(outcome, Command):
                return outcome
            if not is_explained:
                self._tell(node, outcome)
        return None

    def _screened(self, rows: list[int]) -> Iterator[int]:
        """Those of the rows whose trial alone may succeed. Nodes that are not yet explained get a trial, for its Event."""
        screen, index = self._screen(), 0
        while (index := index if screen is None else screen.first_possible(rows, index, self._explained)) < len(rows):
            yield rows[index]
            index += 1

    def validated(self, command: Command) -> Command | None:
        """What is left of an earlier command now. Of empty nodes some may drop out; any other command must hold as a whole."""
        rows = self.candidate_rows(command.reason)
        still = (node.row for node in command.nodes if node.row in rows and self._view.at[node.row] is node)
        nodes = list(self._unblocked(still, command.reason, self.budgets(command.reason), spends=True))
        if command.reason == EMPTY or len(nodes) < len(command.nodes):
            return command._replace(nodes=nodes) if nodes and command.reason == EMPTY else None
        outcome, old = self._simulate(nodes, lambda claims: len(claims) > 1), command.replacement
        if isinstance(outcome, Stay) or (outcome.replacement is None) != (old is None):
            return None
        new = outcome.replacement
        return None if old and new and not _types(old) <= _types(new) else command

    # ---- the trial of a set --------------------------------------------------------------------------------------------------

    def consolidate(self, nodes: Sequence[Node], explains: bool = False, hurries: bool = False) -> Command | Stay:
        """The command that removes these nodes, or why there is none. With ``hurries``, the reason may not be the first that applies."""
        price = sum(self._columns.price_N.item(node.row) for node in nodes)

        def gives_up(claims: list[Claim]) -> bool:
            return len(claims) > 1 or (hurries and bool(claims) and claims[0].catalogue.price_C[claims[0].choices_C.argmax()] >= price)

        outcome = self._simulate(nodes, None if explains else gives_up)
        if isinstance(outcome, Stay):
            return outcome
        claim = outcome.replacement
        cheaper = ruled_out(claim, price) if claim and explains else None
        stay = (claim and self._keep_cheaper(claim, nodes)) or self._imbalance(outcome)
        if stay and cheaper and not stay.setting:
            return stay._replace(setting=f"{cheaper.setting}, which rules out {cheaper.offering}")
        return stay or outcome

    def _simulate(self, nodes: Sequence[Node], gives_up: Callable[[list[Claim]], bool] | None) -> Command | Stay:
        """Without ``gives_up``, all Pods are tried and a failure is explained in full."""
        state, leaving = self._state, {node.row for node in nodes}
        with Trial(self._view) as trial:
            batch = state.batch(trial, state.hopeful_pods(), nodes)
            settled, everywhere = self._searches()
            for row in leaving:
                everywhere.set_open(row, False)
                settled.set_open(row, False)
            batch.solve(lambda pod: settled if pod.node and pod.node.row in leaving else everywhere, gives_up)
            if problem := self._problem(batch, leaving, gives_up is None):
                return Stay("Unconsolidatable", problem)
        return Command(UNDERUTILIZED, nodes, next(iter(batch.claims), None), sorted(set(batch.placed.values())))

    def _problem(self, batch: Batch, leaving: set[int], explains: bool) -> str:
        if stuck := next((pod for pod in batch.failed if pod.node is not None), None):
            return f"Not all pods would schedule, {stuck.info.key}" + (f" => {why_failed(batch, stuck)}" if explains else "")
        for pod, row in batch.placed.items():
            if self._columns.phase_N[row] == UPCOMING and pod.node is not None and pod.node.row in leaving:
                return f"Not all pods would schedule, {pod.info.key} => would schedule against uninitialized node/{self._view.at[row].name}"
        return f"Can't remove without creating {len(batch.claims)} candidates" if len(batch.claims) > 1 else ""

    def _keep_cheaper(self, claim: Claim, nodes: Sequence[Node]) -> Stay | None:
        """Cut a replacement to the types whose most expensive offering costs less than the nodes; say why if that cannot be."""
        catalogue, prices = claim.catalogue, self._columns.price_N[[node.row for node in nodes]].tolist()
        has_spot = bool(np.any(claim.choices_C & catalogue.is_spot_C))
        is_spot_to_spot = has_spot and all(node.offering and node.offering.capacity_type == SPOT for node in nodes)
        if is_spot_to_spot and SPOT_TO_SPOT not in self._state.options.feature_gates:
            message = f"{SPOT_TO_SPOT} is disabled, can't replace a spot node with a spot node"
            return Stay("Unconsolidatable", message, setting="feature-gates")
        worst_C = _worst_price_C(claim)
        claim.choices_C = claim.choices_C & (worst_C < sum(prices) - 1e-12) & (catalogue.is_spot_C | (not is_spot_to_spot))
        if len(nodes) > 1:  # replacing several nodes by one of the same type is only a removal of the others
            kept = _types(claim)
            same = (price for node, price in zip(nodes, prices) if node.offering and node.offering.pool.name in kept)
            claim.choices_C &= worst_C < min(same, default=np.inf)
        if np.any(claim.choices_C & catalogue.is_spot_C):
            claim.choices_C &= catalogue.is_spot_C
        if not claim.choices_C.any() or not catalogue.has_min_values(claim.choices_C):
            setting = f"minValues of NodePool {catalogue.pool.name}" if claim.choices_C.any() else ""
            return Stay("Unconsolidatable", "Can't replace with a cheaper node", setting=setting)
        if is_spot_to_spot and len(nodes) == 1 and (count := len(_types(claim))) < SPOT_TYPES_MIN:
            message = f"{SPOT_TO_SPOT} requires {SPOT_TYPES_MIN} cheaper instance type options than the current candidate, got {count}"
            return Stay("Unconsolidatable", message)
        return None

    def _imbalance(self, command: Command) -> Stay | None:
        """Under the Balanced policy, the share of a NodePool's cost that is saved must be half the share of its disruption cost."""
        columns, claim = self._columns, command.replacement
        for each in (each for each in self._state.catalogues if each.pool.policy == BALANCED):
            rows = np.array([node.row for node in command.nodes])
            own, of_pool_N, price = rows[columns.group_N[rows] == each.index], columns.group_N == each.index, columns.price_N[rows].sum()
            if len(own) and price:
                saving = (price - (claim.catalogue.price_C[claim.choices_C].min() if claim else 0)) * columns.price_N[own].sum() / price
                disruption = (1 + columns.cost_N[own]).sum() / (1 + columns.cost_N[of_pool_N]).sum()
                if saving < BALANCE_MIN * disruption * columns.price_N[of_pool_N].sum():
                    message = "The saving is too small for the disruption under the Balanced policy"
                    return Stay("Unconsolidatable", message, setting=each.pool.setting("disruption.consolidationPolicy"))
        return None


def _types(claim: Claim) -> set[str]:
    return {claim.catalogue.choices[choice].offering.pool.name for choice in claim.choices_C.nonzero()[0].tolist()}


def _worst_price_C(claim: Claim) -> Any:
    """For each choice, the highest price of its type in the claim: among its spot offerings, if it has any."""
    catalogue = claim.catalogue
    highest = np.zeros((2, len(catalogue.choices)))  # on-demand and spot, by type
    chosen = claim.choices_C.nonzero()[0]
    highest[catalogue.is_spot_C[chosen].astype(int), catalogue.type_C[chosen]] = catalogue.price_C[chosen]  # the last is the highest
    return np.where(highest[1] > 0, highest[1], highest[0])[catalogue.type_C]
