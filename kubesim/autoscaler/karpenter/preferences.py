"""Karpenter takes a Pod's preferences as requirements, and drops them one by one while the Pod fits nowhere.

Upstream: pkg/controllers/provisioning/scheduling/preferences.go.
"""

from collections.abc import Iterable, Iterator

from kubesim.api.memo import make_room
from kubesim.api.node_labels import HOSTNAME
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.view import View
from kubesim.scheduler.state.node_rules import PREFERRED, REQUIRED
from kubesim.scheduler.state.pod_facts import FACTS_MAX, PodFacts
from kubesim.scheduler.state.spread_constraints import HARD, SOFT
from kubesim.types import Object

SPREADS, POD_KINDS = "topologySpreadConstraints", ("podAffinity", "podAntiAffinity")


class Relaxations:
    """The versions of a Pod to try. The specs are cached per template."""

    def __init__(self, view: View, respects_preferences: bool) -> None:
        self._view, self._respects = view, respects_preferences
        self._specs: dict[PodFacts, list[Object]] = {}
        self._apart: dict[PodFacts, Object] = {}

    def of(self, pod: Pod) -> Iterable[Pod]:
        """The Pod's versions, the strictest first."""
        if pod.is_simple:
            return (pod,)
        if pod.facts not in self._specs:
            make_room(self._specs, FACTS_MAX)
            self._specs[pod.facts] = list(_specs(pod.elsewhere().obj["spec"], self._respects))
        return (self._view.make_pod({**pod.obj, "spec": spec}) for spec in self._specs[pod.facts])

    def apart(self, pod: Pod) -> Pod:
        """A version without its need for certain Pods on its own host, which no fresh node can meet."""
        affinity = pod.facts.spec.get("affinity") or {}
        terms = (affinity.get("podAffinity") or {}).get(REQUIRED) or ()
        if all(term["topologyKey"] != HOSTNAME for term in terms):
            return pod
        if pod.facts not in self._apart:
            make_room(self._apart, FACTS_MAX)
            kept = {REQUIRED: [term for term in terms if term["topologyKey"] != HOSTNAME]}
            self._apart[pod.facts] = {**pod.obj["spec"], "affinity": {**affinity, "podAffinity": kept}}
        return self._view.make_pod({**pod.obj, "spec": self._apart[pod.facts]})


def _specs(spec: Object, respects_preferences: bool) -> Iterator[Object]:
    affinity = {kind: (spec.get("affinity") or {}).get(kind) or {} for kind in ("nodeAffinity", *POD_KINDS)}
    terms = list((affinity["nodeAffinity"].get(REQUIRED) or {}).get("nodeSelectorTerms") or ())
    preferred = {kind: sorted(rules.get(PREFERRED) or (), key=lambda each: -each["weight"]) for kind, rules in affinity.items()}
    hard = [each for each in spec.get(SPREADS) or () if each["whenUnsatisfiable"] == HARD]
    soft = [{**each, "whenUnsatisfiable": HARD} for each in spec.get(SPREADS) or () if each["whenUnsatisfiable"] == SOFT]
    droppable = [preferred["podAffinity"], preferred["podAntiAffinity"], preferred["nodeAffinity"], soft]
    for each in () if respects_preferences else droppable:
        each.clear()
    while True:
        strict = {kind: {REQUIRED: required} for kind in POD_KINDS if (required := _pod_terms(affinity[kind], preferred[kind]))}
        yield {**spec, "affinity": strict | _node_affinity(terms, preferred["nodeAffinity"]), SPREADS: hard + soft}
        shortened = terms if len(terms) > 1 else next(filter(None, droppable), None)
        if shortened is None:
            return
        del shortened[0]


def _pod_terms(rules: Object, preferred: list[Object]) -> list[Object]:
    return [*(rules.get(REQUIRED) or ()), *(each["podAffinityTerm"] for each in preferred)]


def _node_affinity(terms: list[Object], preferred: list[Object]) -> Object:
    """The first required term together with the heaviest preference."""
    parts = [*terms[:1], *(each["preference"] for each in preferred[:1] if any(each["preference"].values()))]
    term = {key: [each for part in parts for each in part.get(key) or ()] for key in ("matchExpressions", "matchFields")}
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}} if parts else {}
