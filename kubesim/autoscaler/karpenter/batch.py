"""Karpenter's scheduler, which decides for a batch of pending Pods where they could run and which nodes to launch.

Each Pod goes on an existing node if possible, else on a node that this batch already plans to launch, else on a newly planned node. Nothing
is launched here: only the ``Trial`` (tentative changes to the autoscaler's copy of the cluster) is modified.

- A *claim* is a planned node, as in NodeClaim.
- A *choice* is a combination of instance type, zone and capacity type. A ``Catalogue`` lists the choices of one NodePool. A claim keeps
  every choice that suits all of its Pods, so each added Pod narrows them.
- A *variant* is a Pod's scheduling requirements with some preferences dropped. ``Relaxations`` lists a Pod's variants, strictest first.
- Each choice has a row, as each node has, for a placeholder node that filters can run on.

Arrays that end in ``_N`` have an entry per row, and those in ``_C`` one per choice. ``Flags`` is a boolean array, and ``open_N`` is true
for the rows that a Pod may use. Upstream: provisioning/scheduling/scheduler.go.
"""

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from kubesim._core.autoscaler.search import Search
from kubesim._core.scheduler.verdicts import Mask
from kubesim.api.node_labels import ZONE
from kubesim.autoscaler.filters import NodeVerdicts
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.karpenter.claims import Claim
from kubesim.autoscaler.karpenter.node_pools import NODE_COUNT
from kubesim.autoscaler.karpenter.preferences import Relaxations, Variant
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.autoscaler.karpenter.topology import Constraint, Topology
from kubesim.autoscaler.karpenter.topology_groups import Flags
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.trial import Trial
from kubesim.scheduler.state import DEVICES, Requirement, Taint


class Supply(NamedTuple):
    """The NodePools that a batch can launch from, and the soft taints that it must respect.

    Attributes:
        catalogues: One for each NodePool, in the order in which they are tried.
        limits: The remaining limits of each NodePool. The batch subtracts its claims from them.
        soft_taints: The PreferNoSchedule taints of existing and starting nodes, by row.
    """

    catalogues: Sequence[Catalogue]
    limits: Mapping[str, dict[str, int]]
    soft_taints: Mapping[int, Sequence[Taint]]


class Attempt(NamedTuple):
    """An attempt to place one variant of a Pod.

    Attributes:
        filtered: The Pod, rewritten for this variant, that is given to the scheduler's filters.
        mask: The nodes that its selector, node affinity and tolerations allow. None if it must go through all filters.
        constraints: The topology spread and Pod affinity rules that apply to it.
    """

    pod: Pod
    variant: Variant
    filtered: Pod
    mask: NodeVerdicts | None
    constraints: Sequence[Constraint]


class Batch:
    """One run of Karpenter's scheduler. ``topology`` is None if no spread constraint or Pod affinity applies to any of the Pods.

    Attributes:
        claims: The nodes to launch.
        first_attempts: The attempt for which each claim was created.
        placed: The row of each Pod that fits on an existing or starting node.
        failed: The Pods that fit nowhere.
        blocking_constraints: By Pod and catalogue, the last topology constraint that prevented a new claim in which the Pod would fit.
    """

    def __init__(self, trial: Trial, pods: Sequence[Pod], supply: Supply, relaxations: Relaxations, topology: Topology | None) -> None:
        self.trial, self.supply, self.topology = trial, supply, topology
        self._pods, self._relaxations, self._filters = pods, relaxations, trial.view.filters
        self.claims: list[Claim] = []
        self.first_attempts: dict[Claim, Attempt] = {}
        self.placed: dict[Pod, int] = {}
        self.failed: list[Pod] = []
        self.blocking_constraints: dict[tuple[Pod, Catalogue], Constraint] = {}

    def solve(self, search_of: Callable[[Pod], Search], should_abort: Callable[[list[Claim]], bool] | None = None) -> None:
        """Place the Pods, the largest first. Failed Pods are retried for as long as others get placed.

        ``search_of(pod)`` gives the existing nodes to try. ``should_abort(claims)`` can return True to stop early.
        """
        waiting = sorted(self._pods, key=attrgetter("order"))  # the largest first, then the oldest
        has_no_extra_rules = self.topology is None and not self.supply.soft_taints and not self._relaxations.waives_rules
        while waiting:
            self.failed = []
            for pod in waiting:
                search = search_of(pod)
                # For a simple Pod, only resources and node rules matter, so one first-fit search covers the existing nodes.
                has_simple_constraints = has_no_extra_rules and pod.has_simple_constraints
                row = self.trial.fit(pod, search) if has_simple_constraints else -1
                if row >= 0:
                    self.placed[pod] = row
                elif not self._place_pod(pod, None if has_simple_constraints else search):
                    self.failed.append(pod)
                elif should_abort is not None and should_abort(self.claims):
                    return
            # A Pod has a ``rule_mask`` if only its selector, node affinity and tolerations restrict its nodes, and not other Pods.
            if len(self.failed) == len(waiting) or (has_no_extra_rules and all(map(self._filters.rule_mask, self.failed))):
                return  # no progress was made, or the placement of other Pods cannot help the failed ones
            waiting = self.failed

    def last_attempt(self, pod: Pod) -> Attempt:
        """Return the attempt for the Pod's last variant, in which all preferences are dropped."""
        return self._make_attempt(pod, self._relaxations.of(pod)[-1])

    def _make_attempt(self, pod: Pod, variant: Variant) -> Attempt:
        filtered = self._relaxations.for_filters(pod, variant)
        constraints = () if self.topology is None else self.topology.constraints(pod, variant)
        return Attempt(pod, variant, filtered, self._filters.rule_mask(filtered), constraints)

    def _place_pod(self, pod: Pod, search: Search | None) -> bool:
        """Try each variant of a Pod on the nodes of ``search``, if given, and then on claims. Return whether one was placed."""
        if pod.facts.features & DEVICES:  # upstream does not even try a Pod with ResourceClaims
            return False
        for variant in self._relaxations.of(pod):
            attempt = self._make_attempt(pod, variant)
            if (search is not None and self._add_to_node(attempt, search)) or self._add_to_claim(attempt):
                return True
        return False

    # ---- existing and upcoming nodes -----------------------------------------------------------------------------------------

    def _add_to_node(self, attempt: Attempt, search: Search) -> bool:
        """Put the Pod on the first node of ``search`` that can take it, and return whether there was one."""
        pod = attempt.filtered
        mask: Mask | None = attempt.mask
        if mask is None and self._filters.checks_all_resources and not search.has_resources_for(pod):
            return False
        untolerated_rows = [row for row, taints in self.supply.soft_taints.items() if not attempt.variant.tolerates(taints)]
        if mask is None or untolerated_rows or attempt.constraints:
            open_N = self._allowed_N(attempt).copy()
            for row in untolerated_rows:
                open_N[row] = False
            # A topology group tracks the domains of one spread or affinity rule. ``incoming_pod`` is what it needs to know of this Pod.
            for topology_group, incoming_pod in attempt.constraints:
                allowed_N = topology_group.open_N(incoming_pod)
                open_N = open_N[: len(allowed_N)] & allowed_N
            mask = Mask(open_N)
        checks_amounts = attempt.mask is not None  # otherwise the filters have checked the free resources already
        row = search.find(pod, mask, checks_amounts)
        if row < 0:
            return False
        self.trial.place(pod, row)
        self.placed[attempt.pod] = row
        if self.topology is not None:
            self.topology.add_to_row(attempt.pod, row)
        return True

    def _allowed_N(self, attempt: Attempt) -> Flags:
        """Return which rows allow the Pod, from the attempt's mask or else by running all of the scheduler's filters."""
        return self.trial.feasible_N(attempt.filtered) if attempt.mask is None else attempt.mask.open_N

    # ---- claims --------------------------------------------------------------------------------------------------------------

    def _add_to_claim(self, attempt: Attempt) -> bool:
        """Put the Pod on the first claim that can take it, trying those with the fewest Pods first, or else on a new claim."""
        if attempt.mask is None:  # all filters will run, and they must see the planned nodes and their Pods
            for claim in self.claims:
                claim.add_to_trial(self.trial, claim.choices_C)
        allowed_N = self._allowed_N(attempt)
        catalogues = (each for each in self.supply.catalogues if not each.soft_taints or attempt.variant.tolerates(each.soft_taints))
        allowed = {catalogue: allowed_N[catalogue.rows_C] for catalogue in catalogues}
        self.claims.sort(key=lambda claim: len(claim.pods))
        for claim in self.claims:
            if claim.catalogue in allowed and self._try_claim(claim, attempt, allowed[claim.catalogue], allowed_N):
                return True
        for catalogue, allowed_C in allowed.items():
            claim = Claim(catalogue, self.within_limits_C(catalogue))
            if self._try_claim(claim, attempt, allowed_C, allowed_N):
                self.first_attempts[claim] = attempt
                self._register_claim(claim)
                return True
        return False

    def _try_claim(self, claim: Claim, attempt: Attempt, allowed_C: Flags, allowed_N: Flags) -> bool:
        """Add a Pod to a claim if it fits, and return whether it did."""
        choices_C, requirements = claim.choices_fitting(attempt.pod, allowed_C), claim.requirements
        if choices_C is not None and self.topology is not None:
            choices_C, requirements = self._narrow_to_domains(self.topology, claim, attempt, choices_C)
        if choices_C is None or not claim.catalogue.has_min_values(choices_C):  # too few choices for the NodePool's ``minValues``
            return False
        if attempt.mask is None and claim.pods and not claim.passes_filters(self.trial, attempt.filtered, choices_C, allowed_N):
            return False
        claim.add(self.trial, attempt.pod, choices_C, requirements)
        if self.topology is not None:
            self.topology.add_to_claim(attempt.pod, claim)
        return True

    def _narrow_to_domains(self, topology: Topology, claim: Claim, attempt: Attempt, choices_C: Flags) -> tuple[Flags | None, Requirements]:
        """Restrict ``choices_C`` to the topology domains that the Pod's constraints pick.

        Return the remaining choices (None if a constraint rejects the claim), and the claim's requirements with the Pod added.
        """
        catalogue, requirements = claim.catalogue, claim.requirements.plus(attempt.variant.node_term)
        if attempt.pod.facts.has_claims:  # the Pod has PersistentVolumeClaims: keep only the zones in which its volumes can be used
            zones = catalogue.values(ZONE, self._allowed_N(attempt)[catalogue.rows_C])
            if len(zones) < len(catalogue.values(ZONE)):
                requirements = requirements.plus([Requirement(ZONE, "In", tuple(zones))])
        # The result is either the narrowed requirements, or the constraint that rejects the claim.
        narrowed = topology.narrowed(claim, requirements, attempt.constraints)
        blocker = narrowed if isinstance(narrowed, Constraint) else None
        if not isinstance(narrowed, Constraint):
            for constraint in attempt.constraints:
                key = constraint.group.rule.key
                if narrowed.get(key) != requirements.get(key):
                    choices_C = choices_C & catalogue.among_C(key, tuple(narrowed.listed_values(key) or ()))
                    blocker = blocker or (None if choices_C.any() else constraint)  # the first constraint that leaves no choice
            if blocker is None:
                return choices_C, narrowed
        if blocker is not None and not claim.pods:
            self.blocking_constraints[attempt.pod, catalogue] = blocker
        return None, requirements

    def within_limits_C(self, catalogue: Catalogue) -> Flags:
        """Return the available choices whose capacity is within the NodePool's remaining limits."""
        choices_C: Flags = catalogue.available_C
        for name, remaining in self.supply.limits.get(catalogue.pool.name, {}).items():
            choices_C = choices_C & (catalogue.capacity[name] <= remaining)
        return choices_C

    def _register_claim(self, claim: Claim) -> None:
        """Add a new claim, and subtract its largest choice from the limits. As upstream, the limit ``nodes`` is not reduced."""
        self.claims.append(claim)
        remaining = self.supply.limits.get(claim.catalogue.pool.name, {})
        for name in remaining.keys() - {NODE_COUNT}:
            remaining[name] -= int(claim.catalogue.capacity[name][claim.choices_C].max())
