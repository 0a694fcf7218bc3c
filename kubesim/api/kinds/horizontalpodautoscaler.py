"""The HorizontalPodAutoscaler kind (stored as autoscaling/v2): its defaults, validation and ``kubectl get`` columns. The kind registry
loads ``STRATEGY`` from here.

Upstream: pkg/apis/autoscaling/{v2/defaults,validation/validation}.go.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import count_cell, field_cell
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    enum_errors,
    enum_field_errors,
    missing_fields_errors,
    negative_fields_errors,
    present_field_errors,
    required_field_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    initial_status,
    keep_all_but_status,
    keep_status,
    map_field,
    on_spec,
    with_defaults,
    with_field_defaults,
)
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.resource_validation import container_resource_name_errors
from kubesim.api.meta import without_keys
from kubesim.api.release import Release
from kubesim.types import Object

_DEFAULT_METRIC = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}}}
_SCALE_UP_DEFAULTS = {
    "stabilizationWindowSeconds": 0,
    "selectPolicy": "Max",
    "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}, {"type": "Percent", "value": 100, "periodSeconds": 15}],
}
_SCALE_DOWN_DEFAULTS = {"selectPolicy": "Max", "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}]}
_SOURCE_FIELD_BY_TYPE = {
    "ContainerResource": "containerResource",
    "External": "external",
    "Object": "object",
    "Pods": "pods",
    "Resource": "resource",
}
_SOURCE_ORDER = ("object", "external", "pods", "resource", "containerResource")  # upstream's validation order
_INITIAL_STATUS = {"desiredReplicas": 0, "currentMetrics": None}
WINDOW_SECONDS_MAX, PERIOD_SECONDS_MAX = 3600, 1800


def _default_behavior(behavior: Object) -> Object:
    defaulted = with_defaults(behavior, {"scaleUp": {}, "scaleDown": {}})
    defaulted = with_field_defaults(defaulted, "scaleUp", _SCALE_UP_DEFAULTS)
    return with_field_defaults(defaulted, "scaleDown", _SCALE_DOWN_DEFAULTS)


def _default_spec(spec: Object) -> Object:
    defaulted = with_defaults(spec, {"minReplicas": 1})
    if not defaulted.get("metrics"):
        defaulted = {**defaulted, "metrics": [_DEFAULT_METRIC]}
    return map_field(defaulted, "behavior", _default_behavior)


def _metric_errors(metric: Object, path: str) -> list[FieldError]:
    type_ = metric.get("type", "")
    expected_source = _SOURCE_FIELD_BY_TYPE.get(type_)
    unsupported_type = [] if expected_source else [field.not_supported(f"{path}.type", type_, sorted(_SOURCE_FIELD_BY_TYPE))]
    errs = [] if type_ else [field.required(f"{path}.type", "must specify a metric source type")]
    errs += unsupported_type
    sources_set = [name for name in _SOURCE_ORDER if metric.get(name) is not None]
    if sources_set:  # only the first source that is set is validated
        first = sources_set[0]
        errs += _source_errors(metric[first], first, f"{path}.{first}")
    if expected_source and expected_source not in sources_set:
        errs.append(field.required(f"{path}.{expected_source}", "must populate information for the given metric source"))
    errs += unsupported_type  # upstream reports it twice
    extra_sources = sorted(name for name in sources_set if name != expected_source) if len(sources_set) > 1 else ()
    return errs + [field.forbidden(f"{path}.{name}", "must populate the given metric source only") for name in extra_sources]


def _source_errors(source: Object, source_field: str, path: str) -> list[FieldError]:
    """Validate what a metric source measures, and its target. ``source_field`` is its key in the metric, such as "pods"."""
    errs: list[FieldError] = []
    if source_field in ("resource", "containerResource"):
        errs += missing_fields_errors(source, path, "name", detail="must specify a resource name")
        if source_field == "containerResource":
            errs += _container_errors(source, path)
    else:
        if source_field == "object":
            errs += _reference_errors(source.get("describedObject") or {}, f"{path}.describedObject")
        metric = source.get("metric") or {}
        errs += required_field_errors(metric, f"{path}.metric", "name", names.check_path_segment, "must specify a metric name")
    target = source.get("target") or {}
    return errs + _target_errors(target, f"{path}.target") + _target_value_errors(target, source_field, f"{path}.target")


def _container_errors(source: Object, path: str) -> list[FieldError]:
    errs = container_resource_name_errors(source["name"], f"{path}.name") if source.get("name") else []
    return errs + required_field_errors(source, path, "container", names.check_dns_label, "must specify a container")


def _target_value_errors(target: Object, source_field: str, path: str) -> list[FieldError]:
    """Validate which target values each metric source requires, and which are mutually exclusive."""
    value, average, utilization = (target.get(name) for name in ("value", "averageValue", "averageUtilization"))
    if source_field in ("resource", "containerResource"):
        if utilization is None and average is None:
            return [field.required(f"{path}.averageUtilization", "must set either a target raw value or a target utilization")]
        detail = "may not set both a target raw value and a target utilization"
        return [field.forbidden(f"{path}.averageValue", detail)] if utilization is not None and average is not None else []
    if source_field == "pods":
        return [] if average is not None else [field.required(f"{path}.averageValue", "must specify a positive target averageValue")]
    if value is None and average is None:
        words = "a target value or averageValue" if source_field == "object" else "a target value for metric or a per-pod target"
        return [field.required(f"{path}.averageValue", f"must set either {words}")]
    if source_field == "external" and value is not None and average is not None:
        return [field.forbidden(f"{path}.value", "may not set both a target value for metric and a per-pod target")]
    return []


def _reference_errors(reference: Object, path: str) -> list[FieldError]:
    return [error for name in ("kind", "name") for error in required_field_errors(reference, path, name, names.check_path_segment)]


def _target_errors(target: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    type_ = target.get("type", "")
    if not type_:
        errs.append(field.required(f"{path}.type", "must specify a metric target type"))
    if type_ not in ("Utilization", "Value", "AverageValue"):
        errs.append(field.invalid(f"{path}.type", type_, "must be either Utilization, Value, or AverageValue"))
    for name in ("value", "averageValue"):
        if target.get(name) is not None and quantity.parse(target[name]).nanos <= 0:
            errs.append(field.invalid(f"{path}.{name}", target[name], "must be positive"))
    utilization = target.get("averageUtilization")
    if utilization is not None and utilization < 1:
        errs.append(field.invalid(f"{path}.averageUtilization", utilization, "must be greater than 0"))
    return errs


def _scaling_rules_errors(rules: Object, path: str) -> list[FieldError]:
    window, tolerance = rules.get("stabilizationWindowSeconds"), rules.get("tolerance")
    errs: list[FieldError] = []
    if window is not None and window < 0:
        errs.append(field.invalid(f"{path}.stabilizationWindowSeconds", window, "must be greater than or equal to zero"))
    if window is not None and window > WINDOW_SECONDS_MAX:
        detail = f"must be less than or equal to {WINDOW_SECONDS_MAX}"
        errs.append(field.invalid(f"{path}.stabilizationWindowSeconds", window, detail))
    errs += enum_field_errors(rules, path, "selectPolicy", ("Disabled", "Max", "Min"))
    policies = rules.get("policies") or ()
    if not policies:
        errs.append(field.required(f"{path}.policies", "must specify at least one Policy"))
    errs += each_item_errors(policies, f"{path}.policies", _scaling_policy_errors)
    if tolerance is not None and quantity.parse(tolerance).nanos < 0:
        errs.append(field.invalid(f"{path}.tolerance", quantity.canonical(tolerance), names.NOT_NEGATIVE))
    return errs


def _scaling_policy_errors(policy: Object, path: str) -> list[FieldError]:
    errs = enum_errors(policy.get("type", ""), f"{path}.type", ("Percent", "Pods"))
    period = policy.get("periodSeconds", 0)
    if policy.get("value", 0) <= 0:
        errs.append(field.invalid(f"{path}.value", policy.get("value", 0), "must be greater than zero"))
    if period <= 0:
        errs.append(field.invalid(f"{path}.periodSeconds", period, "must be greater than zero"))
    if period > PERIOD_SECONDS_MAX:
        errs.append(field.invalid(f"{path}.periodSeconds", period, f"must be less than or equal to {PERIOD_SECONDS_MAX}"))
    return errs


def _spec_errors(spec: Object, replicas_min: int) -> list[FieldError]:
    errs: list[FieldError] = []
    min_replicas = spec.get("minReplicas")
    max_replicas = spec.get("maxReplicas", 0)
    metrics = spec.get("metrics") or ()
    if min_replicas is not None and min_replicas < replicas_min:
        errs.append(field.invalid("spec.minReplicas", min_replicas, f"must be greater than or equal to {replicas_min}"))
    if max_replicas < 1:
        errs.append(field.required("spec.maxReplicas", "must be set and greater than 0"))
    if min_replicas is not None and max_replicas < min_replicas:
        errs.append(field.invalid("spec.maxReplicas", max_replicas, "must be greater than or equal to `minReplicas`"))
    errs += _reference_errors(spec.get("scaleTargetRef") or {}, "spec.scaleTargetRef")
    errs += each_item_errors(metrics, "spec.metrics", _metric_errors)
    if min_replicas == 0 and not any(metric.get("type") in ("Object", "External") for metric in metrics):
        errs.append(
            field.forbidden("spec.metrics", "must specify at least one Object or External metric to support scaling to zero replicas")
        )
    for name in ("scaleUp", "scaleDown"):
        errs += present_field_errors(spec.get("behavior") or {}, "spec.behavior", name, _scaling_rules_errors)
    return errs


def _validate(autoscaler: Object, replicas_min: int = 1) -> Sequence[FieldError]:
    return metadata_errors(autoscaler) + _spec_errors(autoscaler.get("spec") or {}, replicas_min)


def _target_api_version_errors(autoscaler: Object) -> list[FieldError]:
    """Validate that the scale target's apiVersion includes a group, unless it is a ReplicationController."""
    target = get_in(autoscaler, "spec", "scaleTargetRef") or {}
    version = target.get("apiVersion") or ""
    at = "spec.scaleTargetRef.apiVersion"
    if version.count("/") > 1:
        return [field.invalid(at, version, f"unexpected GroupVersion string: {version}")]
    if version.rpartition("/")[0] or target.get("kind") == "ReplicationController":
        return []
    return [field.invalid(at, version, "apiVersion must specify API group")]


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate an update. The scale target's apiVersion is checked only if the target's apiVersion or kind changed."""
    before = [get_in(old, "spec", "scaleTargetRef", name) for name in ("apiVersion", "kind")]
    after = [get_in(new, "spec", "scaleTargetRef", name) for name in ("apiVersion", "kind")]
    return metadata_update_errors(new, old) + ([] if before == after else _target_api_version_errors(new))


def _prepare_status(new: Object, old: Object) -> Object:
    prepared = keep_all_but_status(new, old)
    status = prepared.get("status") or {}
    missing = without_keys(_INITIAL_STATUS, *status)
    return {**prepared, "status": {**status, **missing}} if missing else prepared


def _reference_cell(autoscaler: Object, now_ns: int) -> str:
    target = get_in(autoscaler, "spec", "scaleTargetRef") or {}
    return f"{target.get('kind', '')}/{target.get('name', '')}"


def _targets_cell(autoscaler: Object, now_ns: int) -> str:
    current = get_in(autoscaler, "status", "currentMetrics") or ()
    metrics = get_in(autoscaler, "spec", "metrics") or ()
    texts = [_target_text(metric, current[index] if index < len(current) else {}) for index, metric in enumerate(metrics)]
    more = f" + {len(texts) - 2} more..." if len(texts) > 2 else ""
    return ", ".join(texts[:2]) + more if texts else "<none>"


def _target_text(metric: Object, current: Object) -> str:
    """Format a metric as ``current/target``. Only resource metrics show their name."""
    name = _SOURCE_FIELD_BY_TYPE.get(metric.get("type", ""), "resource")
    target, observed = get_in(metric, name, "target") or {}, get_in(current, name, "current") or {}
    is_resource = name in ("resource", "containerResource")
    if target.get("averageValue"):
        key = "averageValue"
    else:
        key = "averageUtilization" if is_resource else "value"
    unit = "%" if key == "averageUtilization" else ""
    observed_text, target_text = (f"{values[key]}{unit}" if values.get(key) is not None else "" for values in (observed, target))
    text = f"{observed_text or '<unknown>'}/{target_text or '<auto>'}"
    if is_resource:
        return f"{metric[name]['name']}: {text}"
    return f"{text} (avg)" if key == "averageValue" and name != "pods" else text


def _minimum_cell(autoscaler: Object, now_ns: int) -> str:
    min_replicas = get_in(autoscaler, "spec", "minReplicas")
    return "<unset>" if min_replicas is None else str(min_replicas)


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    return metadata_update_errors(new, old) + negative_fields_errors(
        new.get("status") or {}, "status", "currentReplicas", "desiredReplicas"
    )


STRATEGY = Strategy(
    update_error_order=WITHOUT_INVALID_METADATA,
    default=on_spec(_default_spec),
    prepare_create=initial_status(_INITIAL_STATUS),
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_create=_target_api_version_errors,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=(
        NAME,
        Column("Reference", _reference_cell),
        Column("Targets", _targets_cell),
        Column("MinPods", _minimum_cell),
        Column("MaxPods", field_cell("spec", "maxReplicas")),
        Column("Replicas", count_cell("status", "currentReplicas")),
        AGE,
    ),
    has_generation=False,
)


def strategy_in(release: Release) -> Strategy:
    replicas_min = 0 if release.has("HPAScaleToZero") else 1
    return replace(STRATEGY, validate=partial(_validate, replicas_min=replicas_min), has_generation=release.has("HPAGeneration"))
