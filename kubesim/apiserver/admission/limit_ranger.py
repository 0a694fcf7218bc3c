"""LimitRanger: applies the defaults of a namespace's LimitRanges, and enforces their bounds on Pods and PersistentVolumeClaims.

An *item* is one entry of a LimitRange's ``spec.limits``. ``attributes`` describes the request under admission.

Upstream: plugin/pkg/admission/limitranger/admission.go.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from kubesim.api import quantity
from kubesim.api.memo import IdentityMemo
from kubesim.api.resources import CPU, MEMORY, container_requests, quantities_of
from kubesim.apiserver.admission.contract import CREATE, UPDATE, Attributes, ClusterReader, Plugin, refuse
from kubesim.types import Object

ANNOTATION = "kubernetes.io/limit-ranger"
CLAIMS, RESIZE = "persistentvolumeclaims", "resize"
CACHE_ENTRIES_MAX = 128
Amounts = Mapping[str, str]


def _items_of_each_range(attributes: Attributes, cluster: ClusterReader) -> Iterator[list[Object]]:
    for range_ in cluster.peek_all("limitranges", attributes.namespace):
        yield range_["spec"].get("limits") or []


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Add default requests and limits to the containers of a new Pod."""
    pod: Object = attributes.obj
    for range_ in cluster.peek_all("limitranges", attributes.namespace):
        spec, summary = _defaulter(range_)(pod["spec"])
        if summary:
            annotations = {**(pod["metadata"].get("annotations") or {}), ANNOTATION: f"LimitRanger plugin set: {summary}"}
            pod = {**pod, "metadata": {**pod["metadata"], "annotations": annotations}, "spec": spec}
    return pod


def _make_defaulter(range_: Object) -> IdentityMemo[tuple[Object, str]]:
    """Return a function that applies a LimitRange's defaults to a Pod spec, as ``_with_defaults`` does.

    Its results are cached by the identity of the spec, so that the Pods of one template still share a single spec object.
    """
    container_items = [item for item in range_["spec"].get("limits") or () if item.get("type") == "Container"]
    requests = {name: amount for item in container_items for name, amount in (item.get("defaultRequest") or {}).items()}
    limits = {name: amount for item in container_items for name, amount in (item.get("default") or {}).items()}
    return IdentityMemo(lambda spec: _with_defaults(spec, requests, limits), CACHE_ENTRIES_MAX)


_defaulter = IdentityMemo(_make_defaulter, CACHE_ENTRIES_MAX)


def _with_defaults(original_spec: Object, requests: Amounts, limits: Amounts) -> tuple[Object, str]:
    """Return the spec with default requests and limits, and the annotation text that lists them (empty if none was added)."""
    spec, notes = dict(original_spec), []
    for field, label in (("containers", "container"), ("initContainers", "init container")):
        containers = []
        for container in spec.get(field) or ():
            resources = dict(container.get("resources") or {})
            for section, defaults in (("requests", requests), ("limits", limits)):
                missing = {name: amount for name, amount in defaults.items() if name not in (resources.get(section) or {})}
                if missing:
                    resources[section] = {**(resources.get(section) or {}), **missing}
                    singular = section.removesuffix("s")
                    notes.append(f"{', '.join(sorted(missing))} {singular} for {label} {container['name']}")
            containers.append({**container, "resources": resources})
        if containers:
            spec[field] = containers
    return spec, "; ".join(notes)


def validate(attributes: Attributes, cluster: ClusterReader) -> None:
    """Deny an object that violates a LimitRange, listing all violations of the first such range."""
    if attributes.operation == UPDATE and attributes.resource.name != CLAIMS and attributes.request.subresource != RESIZE:
        return  # an ordinary update of a Pod cannot change its resources
    for items in _items_of_each_range(attributes, cluster):
        violations: list[str] = []
        for item in items:
            check = _claim_violations if attributes.resource.name == CLAIMS else _pod_violations
            violations += check(attributes.obj, item)
        violations = list(dict.fromkeys(violations))
        if violations:
            raise refuse(attributes, violations[0] if len(violations) == 1 else f"[{', '.join(violations)}]")


def _claim_violations(claim: Object, item: Object) -> Iterator[str]:
    if item.get("type") != "PersistentVolumeClaim":
        return
    requests = quantities_of(claim.get("spec") or {}, "requests")
    for name, minimum in sorted((item.get("min") or {}).items()):
        yield from _min_violations("PersistentVolumeClaim", name, minimum, requests, {})
    for name, maximum in sorted((item.get("max") or {}).items()):
        prefix = f"maximum {name} usage per PersistentVolumeClaim is {maximum}"
        if name not in requests:
            yield f"{prefix}.  No request is specified"
        elif quantity.compare(requests[name], maximum) > 0:
            yield f"{prefix}, but request is {requests[name]}"


def _pod_violations(pod: Object, item: Object) -> Iterator[str]:
    spec = pod["spec"]
    if item.get("type") == "Container":
        for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
            resources = container.get("resources") or {}
            yield from _bound_violations("Container", item, resources.get("requests") or {}, resources.get("limits") or {})
    elif item.get("type") == "Pod":
        yield from _bound_violations("Pod", item, _pod_totals(spec, "requests"), _pod_totals(spec, "limits"))


def _bound_violations(kind: str, item: Object, requests: Amounts, limits: Amounts) -> Iterator[str]:
    for name, minimum in sorted((item.get("min") or {}).items()):
        yield from _min_violations(kind, name, minimum, requests, limits)
    for name, maximum in sorted((item.get("max") or {}).items()):
        yield from _max_violations(kind, name, maximum, requests, limits)
    for name, ratio in sorted((item.get("maxLimitRequestRatio") or {}).items()):
        yield from _ratio_violations(kind, name, ratio, requests, limits)


def _min_violations(kind: str, name: str, minimum: str, requests: Amounts, limits: Amounts) -> Iterator[str]:
    prefix = f"minimum {name} usage per {kind} is {minimum}"
    if name not in requests:
        yield f"{prefix}.  No request is specified"
    elif quantity.compare(requests[name], minimum) < 0:
        yield f"{prefix}, but request is {requests[name]}"
    elif name in limits and quantity.compare(limits[name], minimum) < 0:
        yield f"{prefix}, but limit is {limits[name]}"


def _max_violations(kind: str, name: str, maximum: str, requests: Amounts, limits: Amounts) -> Iterator[str]:
    prefix = f"maximum {name} usage per {kind} is {maximum}"
    if name not in limits:
        yield f"{prefix}.  No limit is specified"
    elif quantity.compare(limits[name], maximum) > 0:
        yield f"{prefix}, but limit is {limits[name]}"
    elif name in requests and quantity.compare(requests[name], maximum) > 0:
        yield f"{prefix}, but request is {requests[name]}"


def _ratio_violations(kind: str, name: str, ratio: str, requests: Amounts, limits: Amounts) -> Iterator[str]:
    prefix = f"{name} max limit to request ratio per {kind} is {ratio}"
    request = quantity.parse(requests.get(name, "0")).nanos
    limit = quantity.parse(limits.get(name, "0")).nanos
    if not request:
        yield f"{prefix}, but no request is specified or request is 0"
    elif not limit:
        yield f"{prefix}, but no limit is specified or limit is 0"
    elif limit * 10**9 > quantity.parse(ratio).nanos * request:
        yield f"{prefix}, but provided ratio is {limit / request:.6f}"


def _pod_totals(spec: Object, section: str) -> dict[str, str]:
    """A Pod's total requests or limits. Pod-level resources take precedence over the sum of its containers."""
    pod_level = quantities_of(spec, section)
    return container_requests(spec, section) | {name: amount for name, amount in pod_level.items() if name in (CPU, MEMORY)}


def _mutate_pods(attributes: Attributes, cluster: ClusterReader) -> Any:
    return mutate(attributes, cluster) if attributes.resource.name == "pods" and attributes.operation == CREATE else attributes.obj


def _applies(cluster: ClusterReader, namespace: str) -> bool:
    return any(cluster.peek_all("limitranges", namespace))


PLUGIN = Plugin("LimitRanger", (CREATE, UPDATE), ("pods", CLAIMS), _mutate_pods, validate, subresources=(RESIZE,), applies=_applies)
