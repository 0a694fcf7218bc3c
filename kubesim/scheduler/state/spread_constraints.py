"""Parse a Pod's topology spread constraints. A Pod without any gets the profile's defaults, which select by its Services and owner.

Upstream: plugins/podtopologyspread/common.go, plugins/helper/spread.go (DefaultSelector).
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kubesim.api import selectors
from kubesim.api.selectors import EQUALS, IN, Requirement, selector_of
from kubesim.scheduler.state.objects import Objects
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.pod_index import PodQuery, PodSelector, Requirements, namespace_set
from kubesim.types import ReadOnlyObject

HARD, SOFT = "DoNotSchedule", "ScheduleAnyway"
HONOR = "Honor"
OWNERS = {"ReplicationController": "replicationcontrollers", "ReplicaSet": "replicasets", "StatefulSet": "statefulsets"}
SYSTEM_DEFAULTS: tuple[ReadOnlyObject, ...] = (
    {"topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": SOFT, "maxSkew": 3},
    {"topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": SOFT, "maxSkew": 5},
)


class Constraint(NamedTuple):
    """One constraint. ``requirements`` is its label selector: None selects no Pod, and () selects every Pod."""

    key: str  # topologyKey
    max_skew: int
    requirements: Requirements
    is_self_matched: bool  # the selector matches the Pod that has the constraint
    domain_count_min: int  # minDomains
    honors_affinity: bool  # nodeAffinityPolicy is Honor
    honors_taints: bool  # nodeTaintsPolicy is Honor

    def counted(self, objects: Objects) -> Requirements:
        """Return the selector of the Pods that the constraint counts. Before 1.38, an empty selector counts none."""
        return self.requirements if self.requirements or objects.empty_selectors_select_all else None

    def pod_query(self, namespace: str, objects: Objects) -> PodQuery | None:
        """Return the query for the Pods that the constraint counts, or None if it counts none."""
        if self.counted(objects) is None:
            return None
        return PodQuery((PodSelector(namespace_set(namespace), self.requirements),), counts_terminating=False)


def compile_constraints(constraints: Sequence[ReadOnlyObject], action: str, labels: Mapping[str, str]) -> tuple[Constraint, ...]:
    """Parse the constraints whose ``whenUnsatisfiable`` is ``action``."""
    found = []
    for constraint in constraints:
        if constraint["whenUnsatisfiable"] == action:
            requirements = constraint_requirements(constraint, labels)
            found.append(_compile(constraint, requirements, selector_of(requirements).matches(labels)))
    return tuple(found)


def constraint_requirements(constraint: ReadOnlyObject, labels: Mapping[str, str]) -> Requirements:
    """Return a constraint's selector with ``matchLabelKeys`` merged in. That changes nothing if the apiserver has already merged it."""
    requirements = selectors.from_object(constraint.get("labelSelector")).requirements
    keys = constraint.get("matchLabelKeys") or ()
    if keys and requirements is not None:
        merged = [Requirement(key, IN, (labels[key],)) for key in keys if key in labels]
        requirements = (*requirements, *[r for r in merged if r not in requirements])
    return requirements


def _compile(constraint: ReadOnlyObject, requirements: Requirements, is_self_matched: bool) -> Constraint:
    return Constraint(
        key=constraint["topologyKey"],
        max_skew=constraint["maxSkew"],
        requirements=requirements,
        is_self_matched=is_self_matched,
        domain_count_min=constraint.get("minDomains") or 1,
        honors_affinity=(constraint.get("nodeAffinityPolicy") or HONOR) == HONOR,
        honors_taints=constraint.get("nodeTaintsPolicy") == HONOR,
    )


def default_constraints(constraints: Sequence[ReadOnlyObject], action: str, pod: PodInfo, objects: Objects) -> tuple[Constraint, ...]:
    """Return the default constraints whose ``whenUnsatisfiable`` is ``action``; none if no Service or owner selects the Pod."""
    wanted = [constraint for constraint in constraints if constraint["whenUnsatisfiable"] == action]
    requirements = default_selector(pod, objects) if wanted else ()
    if not requirements:
        return ()
    is_self_matched = selector_of(requirements).matches(pod.labels)
    return tuple([_compile(constraint, requirements, is_self_matched) for constraint in wanted])


def default_selector(pod: PodInfo, objects: Objects) -> tuple[Requirement, ...]:
    """Return the combined selectors of the Pod's owner and of all Services that select the Pod. O(labels)."""
    services = objects.selectors["services"]
    merged = dict([pair for key in services.selecting(pod.namespace, pod.labels) for pair in services.selectors[key].pairs])
    requirements = [Requirement(key, EQUALS, (merged[key],)) for key in sorted(merged)]
    kind, name = pod.owner() or ("", "")
    owner = objects.get(OWNERS[kind], f"{pod.namespace}/{name}") if kind in OWNERS else None
    selector = ((owner or {}).get("spec") or {}).get("selector")
    if selector is None:
        return tuple(requirements)
    if kind == "ReplicationController":
        merged.update(selector)
        return tuple(Requirement(key, EQUALS, (merged[key],)) for key in sorted(merged))
    return (*requirements, *(selectors.from_object(selector).requirements or ()))
