"""Karpenter treats a Pod's preferences as requirements, and drops them one by one while the Pod fits nowhere.

This module computes the resulting sequence of ``Variant`` objects, which ``batch.py`` tries in order.

Upstream: pkg/controllers/provisioning/scheduling/preferences.go.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace

from kubesim.api.memo import make_room
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.view import View
from kubesim.scheduler.state import (
    FACTS_MAX,
    HARD,
    POD_TERMS,
    PREFER_NO_SCHEDULE,
    PREFERRED,
    REQUIRED,
    SOFT,
    SPREAD,
    NodeRules,
    Required,
    Taint,
    Term,
    compile_term,
    tolerated,
)
from kubesim.types import Object

SPREADS, POD_KINDS = "topologySpreadConstraints", ("podAffinity", "podAntiAffinity")
TOPOLOGY = SPREAD | POD_TERMS  # the Pod features that ``topology.py`` handles in place of the scheduler's plugins
Tolerations = tuple[tuple[str, str, str, str], ...]  # key, operator, value, effect
ALL_SOFT_TAINTS = ("", "Exists", "", PREFER_NO_SCHEDULE)


@dataclass(frozen=True, eq=False)
class Variant:
    """What a Pod requires after some of its preferences were dropped.

    Attributes:
        node_term: The node selector, the first remaining required term and the remaining preference with the highest weight.
        strict: ``node_term`` without the preference. Only the domains that it allows count for topology spread.
        node_filter: The node selector and all remaining required terms. Only Pods on matching nodes count for topology spread.
        topology: A Pod spec with only the spread constraints and Pod affinities, all made mandatory.
        spec: The Pod spec for the scheduler's filters, with ``node_term`` and without ``topology``. None means the original spec.
    """

    node_term: Term
    strict: Requirements
    node_filter: Required
    tolerations: Tolerations
    topology: Object | None = None
    spec: Object | None = None

    def tolerates(self, taints: Sequence[Taint]) -> bool:
        """Return whether the variant tolerates all of these taints."""
        return tolerates_all(self.tolerations, taints)


def tolerates_all(tolerations: Tolerations, taints: Sequence[Taint]) -> bool:
    """Return whether all taints are tolerated. Unlike the scheduler, Karpenter also enforces PreferNoSchedule taints."""
    objects = [dict(zip(("key", "operator", "value", "effect"), each)) for each in tolerations] if taints else ()
    return all(tolerated(taint, objects) for taint in taints)


class Relaxations:
    """Computes and caches the variants of Pods.

    If a NodePool has PreferNoSchedule taints (``has_soft_taints``), each Pod gets a final variant that tolerates them.
    """

    def __init__(self, view: View, respects_preferences: bool, has_soft_taints: bool) -> None:
        self._view, self._respects_preferences, self._has_soft_taints = view, respects_preferences, has_soft_taints
        self._variants: dict[Hashable, list[Variant]] = {}

    def of(self, pod: Pod) -> list[Variant]:
        """Return the Pod's variants, the strictest first."""
        rules = pod.facts.node_rules
        is_relaxable = pod.facts.features & TOPOLOGY or rules.preferred or len(rules.required.terms or ()) > 1
        key = pod.facts if is_relaxable else rules
        if key not in self._variants:
            make_room(self._variants, FACTS_MAX)
            if is_relaxable:
                variants = list(_relaxed_variants(pod.unbound_info().obj["spec"], rules, self._respects_preferences))
            else:
                variants = [_variant(rules)]
            if self._has_soft_taints:
                variants.append(replace(variants[-1], tolerations=(*rules.tolerations, ALL_SOFT_TAINTS)))
            self._variants[key] = variants
        return self._variants[key]

    def for_filters(self, pod: Pod, variant: Variant) -> Pod:
        """Return the Pod to give to the scheduler's filters for this variant."""
        return pod if variant.spec is None else self._view.make_pod({**pod.obj, "spec": variant.spec})


def _variant(rules: NodeRules, dropped_term_count: int = 0) -> Variant:
    labels, terms = rules.required
    terms = terms and terms[dropped_term_count:]
    node_term = (*labels, *(terms[0] if terms else ()))
    return Variant(node_term, Requirements().plus(node_term), Required(labels, terms), rules.tolerations)


def _relaxed_variants(spec: Object, rules: NodeRules, respects_preferences: bool) -> Iterator[Variant]:
    """Yield a Pod's variants. Each step drops a required node term if there are alternatives, or else one preference."""
    affinity = {kind: (spec.get("affinity") or {}).get(kind) or {} for kind in ("nodeAffinity", *POD_KINDS)}
    terms = list((affinity["nodeAffinity"].get(REQUIRED) or {}).get("nodeSelectorTerms") or ())
    preferred = {kind: sorted(given.get(PREFERRED) or (), key=lambda each: -each["weight"]) for kind, given in affinity.items()}
    hard = [each for each in spec.get(SPREADS) or () if each["whenUnsatisfiable"] == HARD]
    soft = [{**each, "whenUnsatisfiable": HARD} for each in spec.get(SPREADS) or () if each["whenUnsatisfiable"] == SOFT]
    droppable = [preferred["podAffinity"], preferred["podAntiAffinity"], preferred["nodeAffinity"], soft]
    for each in () if respects_preferences else droppable:
        each.clear()
    spec_without_spread = {field: value for field, value in spec.items() if field != SPREADS}
    while True:
        variant = _variant(rules, len(rules.required.terms or ()) - len(terms))
        preferences = [each["preference"] for each in preferred["nodeAffinity"][:1] if any(each["preference"].values())]
        pod_terms = {kind: {REQUIRED: _pod_terms(affinity[kind], preferred[kind])} for kind in POD_KINDS}
        yield replace(
            variant,
            node_term=sum(map(compile_term, preferences), variant.node_term),
            topology={"affinity": pod_terms, SPREADS: hard + soft},
            spec={**spec_without_spread, "affinity": _node_affinity([*terms[:1], *preferences])},
        )
        shortened = terms if len(terms) > 1 else next(filter(None, droppable), None)
        if shortened is None:
            return
        del shortened[0]


def _pod_terms(rules: Object, preferred: list[Object]) -> list[Object]:
    return [*(rules.get(REQUIRED) or ()), *(each["podAffinityTerm"] for each in preferred)]


def _node_affinity(parts: list[Object]) -> Object:
    """Return a node affinity that requires all of these terms at once."""
    term = {key: [each for part in parts for each in part.get(key) or ()] for key in ("matchExpressions", "matchFields")}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}} if parts else {}
