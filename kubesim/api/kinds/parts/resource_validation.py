"""Validation of compute resource names and amounts, as in the requests and limits of containers and Pods.

Upstream: ValidateContainerResourceRequirements and its helpers in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Callable, Mapping, Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import items_with_paths, syntax_errors
from kubesim.api.resources import container_requests, is_extended, is_native, is_pod_level, quantities_of
from kubesim.types import Object

_CONTAINER_RESOURCES = frozenset(("cpu", "memory", "ephemeral-storage"))
_OBJECT_COUNT_RESOURCES = frozenset(
    (
        "pods",
        "services",
        "replicationcontrollers",
        "resourcequotas",
        "secrets",
        "configmaps",
        "persistentvolumeclaims",
        "services.nodeports",
        "services.loadbalancers",
    )
)
_STANDARD_RESOURCES = (
    _CONTAINER_RESOURCES
    | _OBJECT_COUNT_RESOURCES
    | {"storage"}
    | {f"{section}.{name}" for section in ("requests", "limits") for name in ("cpu", "memory", "ephemeral-storage")}
    | {"requests.storage", "requests.hugepages-", "limits.hugepages-"}
)
_POD_LEVEL_RESOURCES = ("cpu", "hugepages-", "memory")
NOT_INTEGER = "must be an integer"


def is_standard(name: str) -> bool:
    """Return whether this is a standard resource name, which needs no domain."""
    return name in _STANDARD_RESOURCES or name.startswith(("hugepages-", "requests.hugepages-"))


def may_overcommit(name: str) -> bool:
    """Return whether a request may be below its limit. That holds for native (built into Kubernetes) resources except hugepages."""
    return is_native(name) and not name.startswith("hugepages-")


def resource_name_errors(name: str, path: str) -> list[FieldError]:
    """Validate a resource name, which must be a standard resource or have a domain."""
    errs = syntax_errors(name, path, names.check_qualified_name)
    if not errs and "/" not in name and not is_standard(name):
        errs.append(field.invalid(path, name, "must be a standard resource type or fully qualified"))
    return errs


def container_resource_name_errors(name: str, path: str) -> list[FieldError]:
    """Return errors for a name that is not a valid container resource."""
    if name in _CONTAINER_RESOURCES:
        return []
    errs = resource_name_errors(name, path)
    if "/" not in name:
        if not name.startswith("hugepages-"):
            errs.append(field.invalid(path, name, "must be a standard resource for containers"))
    elif not is_native(name) and not is_extended(name):  # neither under kubernetes.io nor a valid name like example.com/gpu
        errs.append(field.invalid(path, name, "doesn't follow extended resource name standard"))
    return errs


def amount_errors(name: str, amount: str, path: str) -> list[FieldError]:
    """Return errors for a negative amount, or a fraction of an integer resource."""
    nanos = quantity.parse(amount).nanos
    errs = [field.invalid(path, amount, names.NOT_NEGATIVE)] if nanos < 0 else []
    if nanos % quantity.NANO and (name in _OBJECT_COUNT_RESOURCES or is_extended(name)):
        errs.append(field.invalid(path, amount, NOT_INTEGER))
    return errs


NameCheck = Callable[[str, str], list[FieldError]]


def requirements_errors(
    resources: Object, path: str, claim_names: frozenset[str] = frozenset(), check_name: NameCheck = container_resource_name_errors
) -> list[FieldError]:
    """Validate the ``resources`` of a container or Pod. Resources are checked in the order of their names.

    ``claim_names`` are the names in the Pod's ``spec.resourceClaims``. ``check_name(name, path)`` validates one resource name.
    """
    limits, requests = resources.get("limits") or {}, resources.get("requests") or {}
    errs: list[FieldError] = []
    for section, amounts in (("limits", limits), ("requests", requests)):
        for name in sorted(amounts):
            at = f"{path}.{section}[{name}]"
            errs += check_name(name, at) + amount_errors(name, amounts[name], at)
            if section == "requests":
                errs += _request_errors(name, amounts[name], limits, path)
            if name.startswith("hugepages-"):
                errs += _hugepages_errors(name, amounts[name], at)
    all_amounts = {**limits, **requests}
    if "cpu" not in all_amounts and "memory" not in all_amounts and any(name.startswith("hugepages-") for name in all_amounts):
        errs.append(field.forbidden(path, "HugePages require cpu or memory"))
    if resources.get("claims"):
        return errs + _claim_errors(resources["claims"], f"{path}.claims", claim_names)
    return errs


def _hugepages_errors(name: str, amount: str, path: str) -> list[FieldError]:
    """Validate that a hugepages amount is a multiple of the page size."""
    size = name.removeprefix("hugepages-")
    size_bytes = quantity.value(size) if quantity.is_quantity(size) else 0
    if size_bytes > 0 and quantity.value(amount) % size_bytes == 0:
        return []
    return [field.invalid(path, amount, f"{amount} is not positive integer multiple of {name}")]


def _request_errors(name: str, request: str, limits: Mapping[str, str], path: str) -> list[FieldError]:
    """Validate a request against its limit. It may not exceed the limit, and must equal it if the resource cannot be overcommitted."""
    limit = limits.get(name)
    if limit is None:
        return [] if may_overcommit(name) else [field.required(f"{path}.limits", "Limit must be set for non overcommitable resources")]
    comparison = quantity.compare(request, limit)
    if comparison != 0 and not may_overcommit(name):
        return [field.invalid(f"{path}.requests", request, f"must be equal to {name} limit of {limit}")]
    return [field.invalid(f"{path}.requests", request, f"must be less than or equal to {name} limit of {limit}")] if comparison > 0 else []


def _claim_errors(claims: Sequence[Object], path: str, pod_claim_names: frozenset[str]) -> list[FieldError]:
    """Validate ``resources.claims``: each refers to a claim of the Pod, or a request in it, without duplicates."""
    errs: list[FieldError] = []
    seen: set[tuple[str, str]] = set()  # (claim name, request name); an empty request name means the whole claim
    for claim, at in items_with_paths(claims, path):
        name = claim.get("name") or ""
        request = claim.get("request") or ""
        if not name:
            errs.append(field.required(at))
            continue
        if request and (name, "") not in seen:
            errs += syntax_errors(request, f"{at}.request", names.check_dns_label)
        if (name, "") in seen or (not request and any(seen_name == name for seen_name, _ in seen)):
            errs.append(field.duplicate(at, name))
        elif (name, request) in seen:
            errs.append(field.duplicate(at, f"{name}/{request}"))
        seen.add((name, request))
        if name not in pod_claim_names:
            error = field.not_found(at, name)
            names_suffix = f": {', '.join(sorted(pod_claim_names))}" if pod_claim_names else " which is empty"
            errs.append(error._replace(message=f"{error.message}: must be one of the names in pod.spec.resourceClaims{names_suffix}"))
    return errs


def _pod_resource_name_errors(name: str, path: str) -> list[FieldError]:
    """Validate the name of a Pod-level resource."""
    errs = resource_name_errors(name, path)
    return errs if errs or is_pod_level(name) else [field.not_supported(path, name, _POD_LEVEL_RESOURCES)]


def pod_resources_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate Pod-level resources: requests must cover the containers' total, and no container limit may exceed the Pod's."""
    resources = spec["resources"]
    errs = [field.forbidden(f"{path}.claims", "claims cannot be set for Resources at pod-level")] if resources.get("claims") else []
    errs += requirements_errors(resources, path, check_name=_pod_resource_name_errors)
    pod_requests, limits = resources.get("requests") or {}, resources.get("limits") or {}
    for name, amount in sorted(container_requests(spec).items()):
        pod_request = pod_requests.get(name)
        if pod_request is not None and quantity.compare(amount, pod_request) > 0:
            detail = f"must be greater than or equal to aggregate container requests of {amount}"
            errs.append(field.invalid(f"{path}.requests[{name}]", pod_request, detail))
    for index, container in enumerate(spec.get("containers") or ()):
        for name, limit in sorted(quantities_of(container, "limits").items()):
            if name in limits and quantity.compare(limit, limits[name]) > 0:
                at = f"{path}.containers[{index}][{name}].limits"
                errs.append(field.invalid(at, limit, f"must be less than or equal to pod limits of {limits[name]}"))
    return errs


def is_quota_resource(name: str) -> bool:
    """Return whether a resource name without a domain may be used in a ResourceQuota."""
    bare = name.partition(".")[2] if name.startswith(("requests.", "limits.")) else name
    return (name in _STANDARD_RESOURCES and name != "storage") or bare.startswith("hugepages-")
