"""Karpenter treats a Pod's preferences as requirements, and drops them one by one while the Pod fits nowhere.

A ``Variant`` is what the Pod requires at one stage of this relaxation. This module computes the sequence of variants, which ``batch.py``
tries in order. ``pod.facts`` is the Pod's parsed spec, and its ``node_rules`` are the node selector, node affinity and tolerations. A
``Term`` is a tuple of label requirements that must all match.

Upstream: pkg/controllers/provisioning/scheduling/preferences.go.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kubesim.api.memo import evict_if_full
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.view import View
from kubesim.scheduler.state import (
    HARD,
    POD_TERMS,
    PREFER_NO_SCHEDULE,
    PREFERRED,
    REQUIRED,
    SOFT,
    SPEC_CACHE_ENTRIES_MAX,
    SPREAD,
    NodeRules,
    Required,
    Taint,
    Term,
    compile_term,
    tolerated,
)
from kubesim.types import Object

SPREADS = "topologySpreadConstraints"
POD_AFFINITY_FIELDS = ("podAffinity", "podAntiAffinity")
TOPOLOGY_FEATURES = SPREAD | POD_TERMS  # the Pod features that ``topology.py`` handles in place of the scheduler's plugins
Tolerations = tuple[tuple[str, str, str, str], ...]  # key, operator, value, effect
SOFT_TAINT_TOLERATION = ("", "Exists", "", PREFER_NO_SCHEDULE)  # a toleration of every PreferNoSchedule taint


@dataclass(frozen=True, eq=False)
class Variant:
    """What a Pod requires after some of its preferences were dropped.

    Attributes:
        node_term: The labels that a node needs. It combines the node selector, the first remaining required node affinity term, and the
            remaining preferred term with the highest weight.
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
        return tolerates_all(self.tolerations, taints)


def tolerates_all(tolerations: Tolerations, taints: Sequence[Taint]) -> bool:
    """Return whether all taints are tolerated. Unlike the scheduler, Karpenter also enforces PreferNoSchedule taints."""
    objects = [dict(zip(("key", "operator", "value", "effect"), each)) for each in tolerations] if taints else ()
    return all(tolerated(taint, objects) for taint in taints)


class Relaxations:
    """Computes and caches the variants of Pods.

    Args:
        view: The autoscaler's view of the cluster, which parses Pod objects.
        respects_preferences: Whether Karpenter's preference policy is "Respect". If not, all preferences are dropped from the start.
        has_soft_taints: Whether a NodePool has PreferNoSchedule taints. If so, each Pod gets a final variant that tolerates them.
    """

    # Only the simulations of ``causes.py`` set these.
    waives_rules = False  # the variants may lack rules that their Pods have
    waives_anti_affinity = False  # the anti-affinity of other Pods keeps no Pod out

    def __init__(self, view: View, respects_preferences: bool, has_soft_taints: bool) -> None:
        self.view = view
        self.respects_preferences = respects_preferences
        self.has_soft_taints = has_soft_taints
        self._variants: dict[Hashable, list[Variant]] = {}
        self._for_filters: dict[tuple[Pod, Variant], Pod] = {}
        self.known_rules: dict[Hashable, list[Any]] = {}  # what ``Topology`` has derived from the variants, for later batches

    def of(self, pod: Pod) -> list[Variant]:
        """Return the Pod's variants, the strictest first."""
        rules = pod.facts.node_rules
        is_relaxable = pod.facts.features & TOPOLOGY_FEATURES or rules.preferred or len(rules.required.terms or ()) > 1
        key = pod.facts if is_relaxable else rules  # with nothing to drop, all Pods with the same node rules share their variants
        if key not in self._variants:
            evict_if_full(self._variants, SPEC_CACHE_ENTRIES_MAX)  # evicts the oldest entries of a full cache
            if is_relaxable:
                variants = list(_relaxed_variants(pod.unbound_info().obj["spec"], rules, self.respects_preferences))
            else:
                variants = [_required_only_variant(rules)]
            if self.has_soft_taints:
                variants.append(replace(variants[-1], tolerations=(*rules.tolerations, SOFT_TAINT_TOLERATION)))
            self._variants[key] = variants
        return self._variants[key]

    def for_filters(self, pod: Pod, variant: Variant) -> Pod:
        """Return the Pod to give to the scheduler's filters for this variant."""
        if variant.spec is None:
            return pod
        if (rewritten := self._for_filters.get((pod, variant))) is None:
            evict_if_full(self._for_filters, SPEC_CACHE_ENTRIES_MAX)
            rewritten = self._for_filters[pod, variant] = self.view.make_pod({**pod.obj, "spec": variant.spec})
        return rewritten


def _required_only_variant(rules: NodeRules, dropped_term_count: int = 0) -> Variant:
    """Return the variant without any preferences, and without the first ``dropped_term_count`` required node affinity terms."""
    labels, terms = rules.required
    terms = terms and terms[dropped_term_count:]
    node_term = (*labels, *(terms[0] if terms else ()))
    return Variant(node_term, Requirements().plus(node_term), Required(labels, terms), rules.tolerations)


def _relaxed_variants(spec: Object, rules: NodeRules, respects_preferences: bool) -> Iterator[Variant]:
    """Yield a Pod's variants. Each step drops a required node term if there are alternatives, or else one preference."""
    affinity = {kind: (spec.get("affinity") or {}).get(kind) or {} for kind in ("nodeAffinity", *POD_AFFINITY_FIELDS)}
    required_terms = list((affinity["nodeAffinity"].get(REQUIRED) or {}).get("nodeSelectorTerms") or ())
    preferred = {kind: sorted(given.get(PREFERRED) or (), key=lambda each: -each["weight"]) for kind, given in affinity.items()}
    hard_spreads = [each for each in spec.get(SPREADS) or () if each["whenUnsatisfiable"] == HARD]
    soft_spreads = [{**each, "whenUnsatisfiable": HARD} for each in spec.get(SPREADS) or () if each["whenUnsatisfiable"] == SOFT]
    # The lists of preferences, in the order in which they are dropped. The loop below removes their items in place.
    droppable = [preferred["podAffinity"], preferred["podAntiAffinity"], preferred["nodeAffinity"], soft_spreads]
    if not respects_preferences:
        for preference_list in droppable:
            preference_list.clear()
    spec_without_spread = {field: value for field, value in spec.items() if field != SPREADS}
    while True:
        variant = _required_only_variant(rules, len(rules.required.terms or ()) - len(required_terms))
        preferences = [each["preference"] for each in preferred["nodeAffinity"][:1] if any(each["preference"].values())]
        pod_terms = {kind: {REQUIRED: _required_and_preferred_terms(affinity[kind], preferred[kind])} for kind in POD_AFFINITY_FIELDS}
        yield replace(
            variant,
            node_term=sum(map(compile_term, preferences), variant.node_term),  # appends the preference's requirements to the tuple
            topology={"affinity": pod_terms, SPREADS: hard_spreads + soft_spreads},
            spec={**spec_without_spread, "affinity": _node_affinity([*required_terms[:1], *preferences])},
        )
        # Drop the first required term if it has an alternative, or else the first item of the first nonempty list of preferences.
        drop_from = required_terms if len(required_terms) > 1 else next(filter(None, droppable), None)
        if drop_from is None:
            return
        del drop_from[0]


def _required_and_preferred_terms(pod_affinity: Object, preferred: list[Object]) -> list[Object]:
    return [*(pod_affinity.get(REQUIRED) or ()), *(each["podAffinityTerm"] for each in preferred)]


def _node_affinity(parts: list[Object]) -> Object:
    """Return a node affinity that requires all of these terms at once."""
    term = {key: [each for part in parts for each in part.get(key) or ()] for key in ("matchExpressions", "matchFields")}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}} if parts else {}
