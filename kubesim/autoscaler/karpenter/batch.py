"""The provisioning decision: put each Pod on an existing node, else on a claim of this batch, else on a new claim.

Only the trial is changed. Dimension key: C choices of a catalogue. Upstream: provisioning/scheduling/scheduler.go.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Any

import numpy as np

from kubesim._core.autoscaler.search import Search
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.karpenter.claims import Claim, narrowed, occupy_domains
from kubesim.autoscaler.karpenter.preferences import Relaxations
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.trial import Trial, summed
from kubesim.scheduler.state.toleration import tolerated

Limits = Mapping[str, Mapping[str, int]]  # what is left of each NodePool's limits


class Batch:
    """One run of Karpenter's scheduler. ``catalogues`` are in the order in which they are tried.

    Attributes:
        claims: The nodes to launch.
        placed: The row of each Pod that fits on an existing or upcoming node.
        failed: The Pods that fit nowhere.
    """

    def __init__(self, trial: Trial, catalogues: Sequence[Catalogue], limits: Limits, relaxations: Relaxations) -> None:
        self._trial, self._catalogues, self._relaxations = trial, catalogues, relaxations
        self._filters = trial.view.filters
        self._left = {name: dict(left) for name, left in limits.items()}
        self.claims: list[Claim] = []
        self.placed: dict[Pod, int] = {}
        self.failed: list[Pod] = []

    def solve(self, pods: Iterable[Pod], search_of: Callable[[Pod], Search], gives_up: Callable[[list[Claim]], bool] | None = None) -> None:
        """Place the Pods, the largest first, on the rows of their searches or on claims. Stops once it ``gives_up`` on the claims."""
        waiting = sorted(pods, key=attrgetter("order"))
        while waiting:
            self.failed = []
            for pod in waiting:
                search = search_of(pod)
                if pod.is_simple and (row := self._trial.fit(pod, search)) >= 0:
                    self.placed[pod] = row
                elif not self._add(pod, search):
                    self.failed.append(pod)
                elif gives_up is not None and gives_up(self.claims):
                    return
            if len(self.failed) == len(waiting) or all(map(self._filters.plain_mask, self.failed)):  # others' places cannot help those
                return
            waiting = self.failed

    def _add(self, pod: Pod, search: Search) -> bool:
        version = pod
        for version in self._relaxations.of(pod):
            if (row := self._trial.find(version, search)) >= 0:
                self._trial.place(pod, row)
                self.placed[pod] = row
                return True
            if self._add_to_claim(pod, version, heeds_soft_taints=True):
                return True
        return any(each.soft_taints for each in self._catalogues) and self._add_to_claim(pod, version, heeds_soft_taints=False)

    def _add_to_claim(self, pod: Pod, version: Pod, heeds_soft_taints: bool) -> bool:
        trial, mask = self._trial, self._filters.plain_mask(version)
        if mask is None:
            for claim in self.claims:
                claim.show(trial, claim.choices_C)
        alone_N = beside_N = trial.feasible_N(version) if mask is None else mask.open_N
        if mask is None and self.claims and (apart := self._relaxations.apart(version)) is not version:
            beside_N = trial.feasible_N(apart)
        catalogues = [each for each in self._catalogues if not heeds_soft_taints or _tolerates(pod, each)]
        allowed = {catalogue: beside_N[catalogue.rows_C] for catalogue in catalogues} if self.claims else {}
        self.claims.sort(key=lambda claim: len(claim.pods))
        for claim in self.claims:
            if claim.catalogue in allowed and self._join(claim, pod, version, allowed[claim.catalogue], None if mask else alone_N):
                return True
        for catalogue in catalogues:
            claim = Claim(catalogue, self._within_limits_C(catalogue))
            if self._join(claim, pod, version, alone_N[catalogue.rows_C], None if mask else alone_N):
                self._charge(claim)
                return True
        return False

    def _join(self, claim: Claim, pod: Pod, version: Pod, allowed_C: Any, feasible_N: Any) -> bool:
        """Add a Pod to a claim if it fits. ``feasible_N`` is None for a plain version."""
        trial, choices_C = self._trial, claim.holding(pod, allowed_C)
        if choices_C is None:
            return False
        if feasible_N is not None:
            choices_C = narrowed(trial, claim.catalogue, version, choices_C)
        if not claim.catalogue.has_min_values(choices_C):
            return False
        if feasible_N is not None and claim.pods and not claim.passes(trial, version, choices_C, feasible_N):
            return False
        if pod.facts.features:
            claim.show(trial, choices_C)
        claim.add(trial, pod, choices_C)
        if pod.facts.has_pod_terms:
            occupy_domains(trial, claim, pod)
        return True

    def _within_limits_C(self, catalogue: Catalogue) -> Any:
        choices_C = catalogue.available_C
        for name, left in self._left.get(catalogue.pool.name, {}).items():
            choices_C = choices_C & (catalogue.capacity[name] <= left)
        return choices_C

    def _charge(self, claim: Claim) -> None:
        """A new claim counts against the limits with the largest of its choices."""
        self.claims.append(claim)
        left = self._left.get(claim.catalogue.pool.name, {})
        for name in left:
            left[name] -= int(claim.catalogue.capacity[name][claim.choices_C].max())

    def why_failed(self, pod: Pod) -> str:
        """What speaks against a new node from each NodePool."""
        version = list(self._relaxations.of(pod))[-1]
        reasons = (f'NodePool "{each.pool.name}": {self._why_not(each, version)}' for each in self._catalogues)
        return "; ".join(reasons) or "there is no valid NodePool"

    def _why_not(self, catalogue: Catalogue, pod: Pod) -> str:
        if catalogue.pool.is_static:
            return "it is static, so Pods do not make it grow"
        if not catalogue.choices:
            return "no pool satisfies its requirements"
        fits_C = self._trial.feasible_N(pod)[catalogue.rows_C]
        if not fits_C.any():
            return f"none of its {len(fits_C)} offerings fits: {summed(self._trial.rejections(pod, catalogue.rows_C.tolist()))}"
        if not np.any(fits_C & catalogue.available_C):
            return "all offerings that fit are sold out or at their pool's max"
        if not np.any(fits_C & self._within_limits_C(catalogue)):
            return "all available instance types exceed its limits"
        return "too few instance types are left for its minValues"


def _tolerates(pod: Pod, catalogue: Catalogue) -> bool:
    return all(tolerated(taint, pod.facts.spec.get("tolerations") or ()) for taint in catalogue.soft_taints)
