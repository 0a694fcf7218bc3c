"""The LimitRange kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: SetDefaults_LimitRangeItem in pkg/apis/core/v1/defaults.go, ValidateLimitRange.
"""

from collections.abc import Mapping, Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_CHANGES, Strategy
from kubesim.api.kinds.parts.checks import duplicate_errors, items_with_paths, syntax_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.containers import canonical_amounts
from kubesim.api.kinds.parts.copy_on_write import map_field, map_field_items, map_spec, with_defaults
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.resource_validation import container_resource_name_errors, may_overcommit, resource_name_errors
from kubesim.api.meta import with_metadata
from kubesim.types import Object

CONTAINER = "Container"
POD = "Pod"
CLAIM = "PersistentVolumeClaim"
_AMOUNT_FIELDS = ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio")


def _default_item(item: Object) -> Object:
    """Default a container's limits to the maximum, and its requests to the limits or else to the minimum."""
    for name in _AMOUNT_FIELDS:
        item = map_field(item, name, canonical_amounts)
    if item.get("type") != CONTAINER:
        return item
    limits = with_defaults(item.get("default") or {}, item.get("max") or {})
    requests = with_defaults(with_defaults(item.get("defaultRequest") or {}, limits), item.get("min") or {})
    changes = {name: value for name, value in (("default", limits), ("defaultRequest", requests)) if value and value != item.get(name)}
    return {**item, **changes} if changes else item


def _default(limit_range: Object) -> Object:
    return map_spec(limit_range, lambda spec: map_field_items(spec, "limits", _default_item))


def _ordering_errors(name: str, item: Object, path: str) -> list[FieldError]:
    """Validate that the amounts of one resource satisfy min <= default request <= default <= max."""
    minimum, request, limit, maximum = (
        _amount_of(item, amount_field, name) for amount_field in ("min", "defaultRequest", "default", "max")
    )
    comparisons = (  # smaller amount, larger amount, field of the error, value in the error, message
        (minimum, maximum, f"min[{name}]", minimum, "min value {} is greater than max value {}"),
        (minimum, request, f"defaultRequest[{name}]", request, "min value {} is greater than default request value {}"),
        (request, maximum, f"defaultRequest[{name}]", request, "default request value {} is greater than max value {}"),
        (request, limit, f"defaultRequest[{name}]", request, "default request value {} is greater than default limit value {}"),
        (minimum, limit, f"default[{name}]", minimum, "min value {} is greater than default value {}"),
        (limit, maximum, f"default[{name}]", maximum, "default value {} is greater than max value {}"),
    )
    return [
        field.invalid(f"{path}.{error_field}", error_value, detail.format(small, large))
        for small, large, error_field, error_value, detail in comparisons
        if small is not None and large is not None and quantity.compare(small, large) > 0
    ]


def _amount_of(item: Object, amount_field: str, name: str) -> str | None:
    amount: str | None = (item.get(amount_field) or {}).get(name)
    return amount


def _ratio_errors(name: str, item: Object, path: str) -> list[FieldError]:
    """Validate that ``maxLimitRequestRatio`` is at least 1 and at most max / min."""
    ratio, minimum, maximum = (_amount_of(item, amount_field, name) for amount_field in ("maxLimitRequestRatio", "min", "max"))
    at = f"{path}.maxLimitRequestRatio[{name}]"
    if ratio is None:
        return []
    errs = [field.invalid(at, ratio, f"ratio {ratio} is less than 1")] if quantity.compare(ratio, "1") < 0 else []
    if minimum is None or maximum is None or quantity.milli_value(minimum) == 0:
        return errs
    ratio_max = quantity.milli_value(maximum) / quantity.milli_value(minimum)
    if quantity.milli_value(ratio) / 1000 > ratio_max:
        errs.append(field.invalid(at, ratio, f"ratio {ratio} is greater than max/min = {ratio_max:f}"))
    return errs


def _overcommit_errors(name: str, item: Object, path: str) -> list[FieldError]:
    """Validate that the default request equals the default limit, for a resource that cannot be overcommitted."""
    limit, request = _amount_of(item, "default", name), _amount_of(item, "defaultRequest", name)
    if may_overcommit(name) or limit is None or request is None or quantity.compare(limit, request) == 0:
        return []
    detail = f"default value {limit} must equal to defaultRequest value {request} in {name}"
    return [field.invalid(f"{path}.defaultRequest[{name}]", request, detail)]


def _item_errors(item: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    type_ = item.get("type")
    check = container_resource_name_errors if type_ in (POD, CONTAINER) else resource_name_errors
    for amount_field in _AMOUNT_FIELDS:
        amounts: Mapping[str, str] = item.get(amount_field) or {}
        # This check is about the whole item. It is inside the loop only to put its error at the same position as upstream does.
        if (
            amount_field == "maxLimitRequestRatio"
            and type_ == CLAIM
            and not (_amount_of(item, "min", "storage") or _amount_of(item, "max", "storage"))
        ):
            detail = "either minimum or maximum storage value is required, but neither was provided"
            errs.append(field.required(f"{path}.limits", detail))
        if type_ == POD and amount_field in ("default", "defaultRequest"):
            if amounts:
                errs.append(field.forbidden(f"{path}.{amount_field}", "may not be specified when `type` is 'Pod'"))
            continue
        for name in sorted(amounts):
            errs += check(name, f"{path}.{amount_field}[{name}]")
    for name in sorted({name for amount_field in _AMOUNT_FIELDS for name in item.get(amount_field) or {}}):
        errs += _ordering_errors(name, item, path) + _ratio_errors(name, item, path) + _overcommit_errors(name, item, path)
    return errs


def _type_errors(type_: str, path: str) -> list[FieldError]:
    """Validate that the limit type is Pod, Container, PersistentVolumeClaim or a domain-qualified name."""
    errs = syntax_errors(type_, path, names.check_qualified_name)
    if not errs and "/" not in type_ and type_ not in (POD, CONTAINER, CLAIM):
        errs.append(field.invalid(path, type_, "must be a standard limit type or fully qualified"))
    return errs


def _prepare_create(limit_range: Object) -> Object:
    """Name a LimitRange without a name after a UUID."""
    metadata = limit_range["metadata"]
    return limit_range if metadata.get("name") else with_metadata(limit_range, name=metadata.get("uid", ""))


def _validate(limit_range: Object) -> Sequence[FieldError]:
    errs = metadata_errors(limit_range)
    seen: set[str] = set()
    for item, at in items_with_paths((limit_range.get("spec") or {}).get("limits"), "spec.limits"):
        type_ = item.get("type", "")
        errs += _type_errors(type_, f"{at}.type")
        errs += duplicate_errors(type_, f"{at}.type", seen)
        errs += _item_errors(item, at)
    return errs


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGES,
    default=_default,
    prepare_create=_prepare_create,
    validate=_validate,
    columns=NAME_AND_AGE,
    has_generation=False,
    allow_create_on_update=True,
)
