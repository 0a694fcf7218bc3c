"""Explain Karpenter's provisioning decisions to the user: why a node has a certain type, or why a Pod gets no node.

A *batch* is the set of pending Pods that Karpenter plans for together, and a *claim* is a node that it will launch. An *offering* is an
instance type in one zone with one capacity type. A *catalogue* lists the offerings that one NodePool can launch, its *choices*, cheapest
first. ``_C`` arrays have one entry per choice; ``claim.choices_C`` is the mask of those that a claim may still use.

A "pool" in a message is one of the simulated cloud's machine types, whereas ``catalogue.pool`` is a Karpenter NodePool. An ``Attempt`` is
a try at placing one ``variant`` of a Pod, that is, the Pod with some of its preferences relaxed.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from kubesim.autoscaler.cloud import Offering
from kubesim.autoscaler.karpenter.batch import Attempt, Batch
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.karpenter.claims import Claim
from kubesim.autoscaler.karpenter.topology import Constraint
from kubesim.autoscaler.karpenter.topology_groups import DomainGroup, Kind
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.trial import format_reason_counts
from kubesim.report.units import format_count, number
from kubesim.scheduler.state import DEVICES

DOMAINS_SHOWN_MAX = 10


class ExcludedOffering(NamedTuple):
    """A cheaper offering that is large enough for a claim's Pods, and the setting that prevents its use."""

    offering: Offering
    setting: str


def cheapest_excluded(claim: Claim, price: float) -> ExcludedOffering | None:
    """Return the cheapest offering below ``price`` that is large enough for the claim but cannot be used, or None."""
    catalogue = claim.catalogue
    large_enough_C = claim.large_enough_C()
    found = []
    ruled_out_C = large_enough_C & ~claim.choices_C & (catalogue.price_C < price)
    if ruled_out_C.any():
        choice = int(ruled_out_C.argmax())
        if not catalogue.available_C[choice]:
            setting = "a stock-out or its pool's max"
        elif not claim.initial_C[choice]:  # it was ruled out before any Pod was added to the claim
            setting = catalogue.pool.setting("limits")
        else:
            setting = "the Pods' selectors, affinities, spread or volumes"
        found.append(ExcludedOffering(catalogue.choices[choice].offering, setting))
    for offering, key, free in catalogue.excluded:  # the offerings that the NodePool's requirement on the label ``key`` rejects
        if offering.price < price and claim.fits_in(free):
            found.append(ExcludedOffering(offering, f"the requirement of NodePool {catalogue.pool.name} on {key}"))
            break
    # Some choices reserve resources for a DaemonSet that would not run on them. ``free`` is what they would have without that.
    for choice, daemon_set, free in catalogue.with_excess_daemons:
        if catalogue.price_C[choice] < price and not large_enough_C[choice] and claim.fits_in(free):
            setting = f"the room kept for DaemonSet {daemon_set}, which runs only in other zones or on another capacity type"
            found.append(ExcludedOffering(catalogue.choices[choice].offering, setting))
            break
    return min(found, key=lambda each: each.offering.price, default=None)


def why_chosen(claim: Claim, offering: Offering, catalogues: Sequence[Catalogue], passed_over: Mapping[str, str]) -> str:
    """Explain why a claim was launched as this offering. ``passed_over`` has the known reasons against earlier NodePools, by name."""
    catalogue, count = claim.catalogue, int(np.count_nonzero(claim.choices_C))
    best = "the only offering" if count == 1 else f"the cheapest of {count} offerings"
    parts = [f"{offering} is {best} of NodePool {catalogue.pool.name} for {format_count(len(claim.pods), 'Pod')}"]
    if cheaper := cheapest_excluded(claim, offering.price):
        parts.append(f"{cheaper.offering} costs {number(cheaper.offering.price)}, but is ruled out by {cheaper.setting}")
    earlier: dict[str, list[str]] = {}  # NodePool names, by the end of their sentence: ": <reason>", or "" if it is unknown
    for name in (each.pool.name for each in catalogues[: catalogue.index]):
        earlier.setdefault(f": {passed_over[name]}" if name in passed_over else "", []).append(name)
    for reason_suffix, names in earlier.items():
        parts.append(f"NodePool {', '.join(names)} comes first, but cannot take Pod {claim.pods[0].info.key}{reason_suffix}")
    if later := [each.pool.name for each in catalogues[catalogue.index + 1 :]]:
        parts.append(f"by spec.weight and name it comes before {', '.join(later)}, whatever the prices")
    return "; ".join(parts)


def why_passed_over(batch: Batch, claim: Claim) -> dict[str, str]:
    """Return why the claim's first Pod could not use each NodePool that is tried before the claim's, by NodePool name."""
    attempt, reasons = batch.first_attempts[claim], {}
    for catalogue in batch.supply.catalogues[: claim.catalogue.index]:
        # Prefer a recorded topology constraint. The other reasons are computed now, when later claims may have used up the limits.
        constraint = batch.blocking_constraints.get((attempt.pod, catalogue))
        reasons[catalogue.pool.name] = (
            _describe_unsatisfiable(constraint) if constraint else _why_node_pool_fails(batch, catalogue, attempt)
        )
    return reasons


def why_failed(batch: Batch, pod: Pod) -> str:
    """Explain why each NodePool cannot launch a node for the Pod."""
    if pod.facts.features & DEVICES:
        return "pod has Dynamic Resource Allocation requirements that are not yet supported by Karpenter"
    attempt = batch.last_attempt(pod)
    reasons = (f'NodePool "{each.pool.name}": {_why_node_pool_fails(batch, each, attempt)}' for each in batch.supply.catalogues)
    return "; ".join(reasons) or "there is no valid NodePool"


def _why_node_pool_fails(batch: Batch, catalogue: Catalogue, attempt: Attempt) -> str:
    if catalogue.pool.is_static:
        return "it is static, so Pods do not make it grow"
    if not catalogue.choices:
        return "no pool satisfies its requirements"
    # ``batch.trial`` runs the scheduler's filters on a table of nodes, in which ``rows_C`` is the row of each choice. ``attempt.filtered``
    # is the Pod as the filters see it.
    fits_C = batch.trial.feasible_N(attempt.filtered)[catalogue.rows_C]
    if not fits_C.any():
        rejections = batch.trial.rejections(attempt.filtered, catalogue.rows_C.tolist())
        return f"none of its {len(fits_C)} offerings fits: {format_reason_counts(rejections)}"
    if not attempt.variant.tolerates(catalogue.soft_taints):
        return "its PreferNoSchedule taint is tolerated only as a last resort"
    if not np.any(fits_C & catalogue.available_C):
        if all(catalogue.choices[choice].is_too_slow for choice in fits_C.nonzero()[0].tolist()):
            return "the provision_time of all offerings that fit is too long"
        return "all offerings that fit are sold out or at their pool's max"
    if not np.any(fits_C & batch.within_limits_C(catalogue)):
        return "all available instance types exceed its limits"
    if constraint := batch.blocking_constraints.get((attempt.pod, catalogue)):
        return _describe_unsatisfiable(constraint)
    return "too few instance types are left for its minValues"


def _describe_unsatisfiable(constraint: Constraint) -> str:
    group, incoming_pod = constraint  # ``group`` is a spread or affinity rule with its counts of matching Pods
    text = f"unsatisfiable topology constraint for {group.rule.kind.value}, key={group.rule.key}"
    if not isinstance(group, DomainGroup):
        return text
    counts = ", ".join(f"{domain}: {count}" for domain, count in sorted(group.counts.items())[:DOMAINS_SHOWN_MAX])
    return f"{text} (counts = {counts}; allowed = {', '.join(group.allowed(incoming_pod)[:DOMAINS_SHOWN_MAX]) or 'none'})"


def stall_warning(batch: Batch) -> str:
    """Return a warning about the first Pod whose topology spread needs a domain in which Karpenter cannot launch, or ""."""
    failed = set(batch.failed)
    for (pod, _), constraint in batch.blocking_constraints.items():
        if pod in failed and constraint.group.rule.kind is Kind.SPREAD:
            return (
                f"Pod {pod.info.key} gets no node, as with the real Karpenter: {_describe_unsatisfiable(constraint)}. Karpenter counts the "
                "domains of all NodePools and nodes; give the Pod a node affinity for those where it can run"
            )
    return ""
