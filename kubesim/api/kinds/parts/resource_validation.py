"""Validation of resource names and amounts. Upstream: ValidateContainerResourceRequirements and its helpers."""

from collections.abc import Callable, Mapping, Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.resources import container_requests, is_extended, is_native, is_pod_level
from kubesim.types import Object

_CONTAINER = frozenset(("cpu", "memory", "ephemeral-storage"))
_COUNTED = frozenset(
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
_STANDARD = (
    _CONTAINER
    | _COUNTED
    | {"storage"}
    | {f"{which}.{name}" for which in ("requests", "limits") for name in ("cpu", "memory", "ephemeral-storage")}
    | {"requests.storage", "requests.hugepages-", "limits.hugepages-"}
)
_POD_LEVEL = ("cpu", "hugepages-", "memory")
NOT_INTEGER = "must be an integer"


def is_standard(name: str) -> bool:
    """Whether this is a standard resource name, which needs no domain."""
    return name in _STANDARD or name.startswith(("hugepages-", "requests.hugepages-"))


def may_overcommit(name: str) -> bool:
    """Whether a request may be below its limit."""
    return is_native(name) and not name.startswith("hugepages-")


def resource_name_errors(name: str, path: str) -> list[FieldError]:
    """A name that is neither qualified nor standard."""
    wrong = [field.invalid(path, name, message) for message in names.check_qualified_name(name)]
    if not wrong and "/" not in name and not is_standard(name):
        wrong.append(field.invalid(path, name, "must be a standard resource type or fully qualified"))
    return wrong


def container_name_errors(name: str, path: str) -> list[FieldError]:
    """Errors for a name that is not a valid container resource."""
    if name in _CONTAINER:
        return []
    wrong = resource_name_errors(name, path)
    if "/" not in name:
        if name not in _CONTAINER and not name.startswith("hugepages-"):
            wrong.append(field.invalid(path, name, "must be a standard resource for containers"))
    elif not is_native(name) and not is_extended(name):
        wrong.append(field.invalid(path, name, "doesn't follow extended resource name standard"))
    return wrong


def amount_errors(name: str, amount: str, path: str) -> list[FieldError]:
    """Errors for a negative amount, or a fraction of an integer resource."""
    nanos = quantity.parse(amount).nanos
    wrong = [field.invalid(path, amount, names.NOT_NEGATIVE)] if nanos < 0 else []
    if nanos % quantity.NANO and (name in _COUNTED or is_extended(name)):
        wrong.append(field.invalid(path, amount, NOT_INTEGER))
    return wrong


NameCheck = Callable[[str, str], list[FieldError]]


def requirements_errors(
    resources: Object, path: str, claim_names: frozenset[str] = frozenset(), check_name: NameCheck = container_name_errors
) -> list[FieldError]:
    """Errors of the ``resources`` of a container, names in sorted order."""
    limits, requests = resources.get("limits") or {}, resources.get("requests") or {}
    wrong: list[FieldError] = []
    for which, amounts in (("limits", limits), ("requests", requests)):
        for name in sorted(amounts):
            at = f"{path}.{which}[{name}]"
            wrong += check_name(name, at) + amount_errors(name, amounts[name], at)
            if which == "requests":
                wrong += _request_errors(name, amounts[name], limits, path)
            if name.startswith("hugepages-"):
                wrong += _page_errors(name, amounts[name], at)
    every = {**limits, **requests}
    if "cpu" not in every and "memory" not in every and any(name.startswith("hugepages-") for name in every):
        wrong.append(field.forbidden(path, "HugePages require cpu or memory"))
    return wrong + _claim_errors(resources["claims"], f"{path}.claims", claim_names) if resources.get("claims") else wrong


def _page_errors(name: str, amount: str, path: str) -> list[FieldError]:
    """A hugepages amount must be a multiple of the page size."""
    size = name.removeprefix("hugepages-")
    size_bytes = quantity.value(size) if quantity.is_quantity(size) else 0
    if size_bytes > 0 and quantity.value(amount) % size_bytes == 0:
        return []
    return [field.invalid(path, amount, f"{amount} is not positive integer multiple of {name}")]


def _request_errors(name: str, request: str, limits: Mapping[str, str], path: str) -> list[FieldError]:
    limit = limits.get(name)
    if limit is None:
        return [] if may_overcommit(name) else [field.required(f"{path}.limits", "Limit must be set for non overcommitable resources")]
    order = quantity.compare(request, limit)
    if order and not may_overcommit(name):
        return [field.invalid(f"{path}.requests", request, f"must be equal to {name} limit of {limit}")]
    return [field.invalid(f"{path}.requests", request, f"must be less than or equal to {name} limit of {limit}")] if order > 0 else []


def _claim_errors(claims: Sequence[Object], path: str, known: frozenset[str]) -> list[FieldError]:
    """Validate ``resources.claims``: each refers to a claim of the Pod, or a request in it, without duplicates."""
    wrong: list[FieldError] = []
    seen: set[tuple[str, str]] = set()
    for index, claim in enumerate(claims):
        at, name, request = f"{path}[{index}]", claim.get("name") or "", claim.get("request") or ""
        if not name:
            wrong.append(field.required(at))
            continue
        if request and (name, "") not in seen:
            wrong += text_errors(request, f"{at}.request", names.check_dns_label)
        if (name, "") in seen or (not request and any(each == name for each, _ in seen)):
            wrong.append(field.duplicate(at, name))
        elif (name, request) in seen:
            wrong.append(field.duplicate(at, f"{name}/{request}"))
        seen.add((name, request))
        if name not in known:
            error = field.not_found(at, name)
            those = f": {', '.join(sorted(known))}" if known else " which is empty"
            wrong.append(error._replace(message=f"{error.message}: must be one of the names in pod.spec.resourceClaims{those}"))
    return wrong


def _pod_name_errors(name: str, path: str) -> list[FieldError]:
    """Validate the name of a Pod-level resource."""
    wrong = resource_name_errors(name, path)
    return wrong if wrong or is_pod_level(name) else [field.not_supported(path, name, _POD_LEVEL)]


def pod_resources_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate Pod-level resources: requests must cover the containers' total, and no container limit may exceed the Pod's."""
    resources = spec["resources"]
    wrong = [field.forbidden(f"{path}.claims", "claims cannot be set for Resources at pod-level")] if resources.get("claims") else []
    wrong += requirements_errors(resources, path, check_name=_pod_name_errors)
    asked, limits = resources.get("requests") or {}, resources.get("limits") or {}
    for name, amount in sorted(container_requests(spec).items()):
        own = asked.get(name)
        if own is not None and quantity.compare(amount, own) > 0:
            detail = f"must be greater than or equal to aggregate container requests of {amount}"
            wrong.append(field.invalid(f"{path}.requests[{name}]", own, detail))
    for index, container in enumerate(spec.get("containers") or ()):
        for name, limit in sorted(((container.get("resources") or {}).get("limits") or {}).items()):
            if name in limits and quantity.compare(limit, limits[name]) > 0:
                at = f"{path}.containers[{index}][{name}].limits"
                wrong.append(field.invalid(at, limit, f"must be less than or equal to pod limits of {limits[name]}"))
    return wrong


def is_quota_resource(name: str) -> bool:
    """A bare name that a ResourceQuota may bound."""
    if name.startswith("count/"):
        return True
    bare = name.partition(".")[2] if name.startswith(("requests.", "limits.")) else name
    return (name in _STANDARD and name != "storage") or bare.startswith("hugepages-")
