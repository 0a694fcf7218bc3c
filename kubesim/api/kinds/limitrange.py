"""LimitRange. Upstream: SetDefaults_LimitRangeItem in pkg/apis/core/v1/defaults.go, ValidateLimitRange."""

from collections.abc import Mapping, Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.containers import canonical_amounts
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.resource_validation import container_name_errors, may_overcommit, resource_name_errors
from kubesim.api.kinds.parts.shape import change, change_each, changed_spec, fill
from kubesim.types import Object

CONTAINER, POD, CLAIM = "Container", "Pod", "PersistentVolumeClaim"
_AMOUNTS = ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio")


def _default_item(item: Object) -> Object:
    """Limits default to the maximum, requests to the limits and then to the minimum."""
    for name in _AMOUNTS:
        item = change(item, name, canonical_amounts)
    if item.get("type") != CONTAINER:
        return item
    limits = fill(item.get("default") or {}, item.get("max") or {})
    requests = fill(fill(item.get("defaultRequest") or {}, limits), item.get("min") or {})
    changes = {name: value for name, value in (("default", limits), ("defaultRequest", requests)) if value and value != item.get(name)}
    return {**item, **changes} if changes else item


def _default(limit_range: Object) -> Object:
    return changed_spec(limit_range, lambda spec: change_each(spec, "limits", _default_item))


def _compare_errors(name: str, item: Object, path: str) -> list[FieldError]:
    """The amounts of one resource in order: min <= default request <= default <= max."""
    low, request, limit, high = (_of(item, kind, name) for kind in ("min", "defaultRequest", "default", "max"))
    pairs = (
        (low, high, f"min[{name}]", low, "min value {} is greater than max value {}"),
        (low, request, f"defaultRequest[{name}]", request, "min value {} is greater than default request value {}"),
        (request, high, f"defaultRequest[{name}]", request, "default request value {} is greater than max value {}"),
        (request, limit, f"defaultRequest[{name}]", request, "default request value {} is greater than default limit value {}"),
        (low, limit, f"default[{name}]", low, "min value {} is greater than default value {}"),
        (limit, high, f"default[{name}]", high, "default value {} is greater than max value {}"),
    )
    return [
        field.invalid(f"{path}.{where}", shown, detail.format(small, large))
        for small, large, where, shown, detail in pairs
        if small is not None and large is not None and quantity.compare(small, large) > 0
    ]


def _of(item: Object, kind: str, name: str) -> str | None:
    found: str | None = (item.get(kind) or {}).get(name)
    return found


def _ratio_errors(name: str, item: Object, path: str) -> list[FieldError]:
    """``maxLimitRequestRatio`` must be at least 1 and at most max / min."""
    ratio, low, high = (_of(item, kind, name) for kind in ("maxLimitRequestRatio", "min", "max"))
    at = f"{path}.maxLimitRequestRatio[{name}]"
    if ratio is None:
        return []
    wrong = [field.invalid(at, ratio, f"ratio {ratio} is less than 1")] if quantity.compare(ratio, "1") < 0 else []
    if low is None or high is None or quantity.compare(low, "0") <= 0:
        return wrong
    ratio_max = quantity.milli_value(high) / quantity.milli_value(low)
    if quantity.milli_value(ratio) / 1000 > ratio_max:
        wrong.append(field.invalid(at, ratio, f"ratio {ratio} is greater than max/min = {ratio_max:f}"))
    return wrong


def _equal_errors(name: str, item: Object, path: str) -> list[FieldError]:
    """For a resource that cannot be overcommitted, the default request must equal the default limit."""
    limit, request = _of(item, "default", name), _of(item, "defaultRequest", name)
    if may_overcommit(name) or limit is None or request is None or quantity.compare(limit, request) == 0:
        return []
    detail = f"default value {limit} must equal to defaultRequest value {request} in {name}"
    return [field.invalid(f"{path}.defaultRequest[{name}]", request, detail)]


def _item_errors(item: Object, path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    type_ = item.get("type")
    check = container_name_errors if type_ in (POD, CONTAINER) else resource_name_errors
    for kind in _AMOUNTS:
        amounts: Mapping[str, str] = item.get(kind) or {}
        if kind == "maxLimitRequestRatio" and type_ == CLAIM and not (_of(item, "min", "storage") or _of(item, "max", "storage")):
            detail = "either minimum or maximum storage value is required, but neither was provided"
            wrong.append(field.required(f"{path}.limits", detail))
        if type_ == POD and kind in ("default", "defaultRequest"):
            wrong += [field.forbidden(f"{path}.{kind}", "may not be specified when `type` is 'Pod'")] if amounts else []
            continue
        for name in sorted(amounts):
            wrong += check(name, f"{path}.{kind}[{name}]")
    for name in sorted({name for kind in _AMOUNTS for name in item.get(kind) or {}}):
        wrong += _compare_errors(name, item, path) + _ratio_errors(name, item, path) + _equal_errors(name, item, path)
    return wrong


def _type_errors(type_: str, path: str) -> list[FieldError]:
    """The limit type must be Pod, Container, PersistentVolumeClaim or a domain-qualified name."""
    wrong = text_errors(type_, path, names.check_qualified_name)
    if not wrong and "/" not in type_ and type_ not in (POD, CONTAINER, CLAIM):
        wrong.append(field.invalid(path, type_, "must be a standard limit type or fully qualified"))
    return wrong


def _validate(limit_range: Object) -> Sequence[FieldError]:
    wrong = metadata_errors(limit_range)
    seen: set[str] = set()
    for index, item in enumerate((limit_range.get("spec") or {}).get("limits") or ()):
        at, type_ = f"spec.limits[{index}]", item.get("type", "")
        wrong += _type_errors(type_, f"{at}.type")
        if type_ in seen:
            wrong.append(field.duplicate(f"{at}.type", type_))
        seen.add(type_)
        wrong += _item_errors(item, at)
    return wrong


KIND = Kind(
    update_order="MS",
    group="",
    version="v1",
    kind="LimitRange",
    plural="limitranges",
    short_names=("limits",),
    schema="io.k8s.api.core.v1.LimitRange",
    default=_default,
    validate=_validate,
    validate_update=metadata_update_errors,
    columns=NAME_AND_AGE,
    has_generation=False,
    allow_create_on_update=True,
)
