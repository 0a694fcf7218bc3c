"""A Pod's PodAffinityTerms, compiled in two forms: for scheduling the Pod itself, and for their effect on later Pods.

The forms differ as they do upstream. For the incoming Pod, the namespace selector is expanded to names but is also matched against empty
labels, so a selector that matches empty labels selects every namespace.

Upstream: staging/src/k8s.io/kube-scheduler/framework/types.go (AffinityTerm), plugins/interpodaffinity/plugin.go.
"""

from collections.abc import Sequence
from typing import NamedTuple

from kubesim.api import selectors
from kubesim.api.selectors import selector_of
from kubesim.scheduler.state.objects import Objects
from kubesim.scheduler.state.pod_index import AffinityTerm, PodSelector, only
from kubesim.types import ReadOnlyObject

REQUIRED, PREFERRED = "requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution"
REQUIRED_AFFINITY, REQUIRED_ANTI, WEIGHTED = "required affinity", "required anti-affinity", "preferred"
NO_TERMS: tuple[AffinityTerm, ...] = ()


class OwnTerm(NamedTuple):
    """One term of the incoming Pod; ``weight`` is signed, 0 for required terms."""

    topology_key: str
    selector: PodSelector
    weight: int = 0


def has_pod_terms(spec: ReadOnlyObject) -> bool:
    """Return whether a spec has Pod affinity or anti-affinity."""
    affinity = spec.get("affinity")
    return bool(affinity) and bool(affinity.get("podAffinity") or affinity.get("podAntiAffinity"))  # type: ignore[union-attr]


def _terms(spec: ReadOnlyObject, kind: str, when: str) -> Sequence[ReadOnlyObject]:
    return ((spec.get("affinity") or {}).get(kind) or {}).get(when) or ()


def carried_terms(spec: ReadOnlyObject, namespace: str) -> tuple[AffinityTerm, ...]:
    """Return a Pod's terms in the form that applies to later Pods."""
    found = [_carried(term, namespace, REQUIRED_ANTI, 0) for term in _terms(spec, "podAntiAffinity", REQUIRED)]
    found += [_carried(term, namespace, REQUIRED_AFFINITY, 0) for term in _terms(spec, "podAffinity", REQUIRED)]
    for kind, sign in (("podAffinity", 1), ("podAntiAffinity", -1)):
        for weighted in _terms(spec, kind, PREFERRED):
            found.append(_carried(weighted["podAffinityTerm"], namespace, WEIGHTED, sign * weighted["weight"]))
    return tuple(found)


def _carried(term: ReadOnlyObject, namespace: str, kind: str, weight: int) -> AffinityTerm:
    return AffinityTerm(
        kind,
        term.get("topologyKey") or "",
        _namespaces(term, namespace),
        selectors.from_object(term.get("namespaceSelector")).requirements,
        selectors.from_object(term.get("labelSelector")).requirements,
        weight,
    )


def _namespaces(term: ReadOnlyObject, namespace: str) -> frozenset[str]:
    names = term.get("namespaces") or ()
    return only(namespace) if not names and term.get("namespaceSelector") is None else frozenset(names)


def as_own(term: AffinityTerm, objects: Objects) -> OwnTerm:
    """A term as the incoming Pod applies it, with its namespace selector expanded."""
    namespaces: frozenset[str] | None = term.namespaces
    if term.namespace_requirements is not None:
        matches = selector_of(term.namespace_requirements).matches
        known = (found["metadata"] for found in objects.all("namespaces"))
        namespaces = None if matches({}) else term.namespaces | {m["name"] for m in known if matches(m.get("labels") or {})}
    return OwnTerm(term.topology_key, PodSelector(namespaces, term.requirements), term.weight)


def own_required(spec: ReadOnlyObject, namespace: str, kind: str, objects: Objects) -> tuple[OwnTerm, ...]:
    """The incoming Pod's required terms of ``kind`` ("podAffinity" or "podAntiAffinity")."""
    return tuple(as_own(_carried(term, namespace, kind, 0), objects) for term in _terms(spec, kind, REQUIRED))
