"""The DaemonSet kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

The generation of the Pod template is kept in an annotation, as upstream's conversion to apps/v1 does.

Upstream: pkg/registry/apps/daemonset/strategy.go, ValidateDaemonSet in pkg/apis/apps/validation.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.cells import SELECTOR_COLUMN, TEMPLATE_COLUMNS, count_cell
from kubesim.api.kinds.parts.checks import negative_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    keep_all_but_status,
    keep_status,
    map_field,
    on_spec,
    with_defaults,
    with_field_defaults,
)
from kubesim.api.kinds.parts.counts import int_or_percent_errors, is_zero, over_100_percent_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.pod_spec import default_template
from kubesim.api.kinds.parts.table import labels_text
from kubesim.api.kinds.parts.workload import (
    collision_count_errors,
    selector_errors,
    selector_update_errors,
    status_count_errors,
    template_errors,
)
from kubesim.api.meta import annotations_of, with_annotations
from kubesim.types import Object

ROLLING_UPDATE, ON_DELETE = "RollingUpdate", "OnDelete"
TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"
_INITIAL_STATUS = {"currentNumberScheduled": 0, "numberMisscheduled": 0, "desiredNumberScheduled": 0, "numberReady": 0}


def _default_strategy(strategy: Object) -> Object:
    defaulted = with_defaults(strategy, {"type": ROLLING_UPDATE})
    if defaulted["type"] != ROLLING_UPDATE:
        return defaulted
    defaults = {"maxUnavailable": 1, "maxSurge": 0}
    return with_field_defaults(with_defaults(defaulted, {"rollingUpdate": {}}), "rollingUpdate", defaults)


def _default_spec(spec: Object) -> Object:
    defaulted = map_field(with_defaults(spec, {"updateStrategy": {}, "revisionHistoryLimit": 10}), "updateStrategy", _default_strategy)
    return map_field(defaulted, "template", default_template)


def _with_template_generation(daemon_set: Object, generation: int) -> Object:
    return with_annotations(daemon_set, {TEMPLATE_GENERATION: str(generation)})


def _template_generation(daemon_set: Object) -> int:
    text = (annotations_of(daemon_set)).get(TEMPLATE_GENERATION, "")
    return int(text) if text.isdecimal() else 0


def _prepare_create(daemon_set: Object) -> Object:
    return _with_template_generation({**daemon_set, "status": dict(_INITIAL_STATUS)}, generation=1)


def _prepare_update(new: Object, old: Object) -> Object:
    generation = _template_generation(old)
    changed = new["spec"].get("template") != old["spec"].get("template")
    return _with_template_generation(keep_status(new, old), generation + 1 if changed else generation)


def _strategy_errors(strategy: Object, path: str) -> list[FieldError]:
    type_, rolling = strategy.get("type"), strategy.get("rollingUpdate")
    if type_ == ON_DELETE:
        return []
    if type_ != ROLLING_UPDATE:
        return [field.not_supported(f"{path}.type", type_, (ROLLING_UPDATE, ON_DELETE))]
    if rolling is None:
        return [field.required(f"{path}.rollingUpdate")]
    surge = rolling.get("maxSurge")
    unavailable = rolling.get("maxUnavailable")
    at = f"{path}.rollingUpdate"
    errs = int_or_percent_errors(surge, f"{at}.maxSurge") + over_100_percent_errors(surge, f"{at}.maxSurge")
    errs += int_or_percent_errors(unavailable, f"{at}.maxUnavailable") + over_100_percent_errors(unavailable, f"{at}.maxUnavailable")
    if not is_zero(unavailable) and not is_zero(surge):
        errs.append(field.invalid(f"{at}.maxSurge", surge, "may not be set when maxUnavailable is non-zero"))
    if is_zero(unavailable) and is_zero(surge):
        errs.append(field.required(f"{at}.maxUnavailable", "cannot be 0 when maxSurge is 0"))
    return errs


def _spec_errors(spec: Object) -> list[FieldError]:
    errs = selector_errors(spec, "empty selector is invalid for daemonset")
    errs += template_errors(spec, "spec.template")
    errs += negative_fields_errors(spec, "spec", "minReadySeconds")
    errs += _strategy_errors(spec.get("updateStrategy") or {}, "spec.updateStrategy")
    return errs + negative_fields_errors(spec, "spec", "revisionHistoryLimit")


def _validate(daemon_set: Object) -> Sequence[FieldError]:
    return metadata_errors(daemon_set) + _spec_errors(daemon_set["spec"])


_STATUS_COUNT_FIELDS = (
    "currentNumberScheduled",
    "numberMisscheduled",
    "desiredNumberScheduled",
    "numberReady",
    "observedGeneration",
    "updatedNumberScheduled",
    "numberAvailable",
    "numberUnavailable",
)


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    # No count may be negative. ``bounded``, the counts limited by ``status.replicas``, is empty because a DaemonSet has no such field.
    errs = errs + status_count_errors(new.get("status") or {}, counts=(*_STATUS_COUNT_FIELDS, "collisionCount"), bounded=())
    return errs + collision_count_errors(new, old)


def _node_selector_cell(daemon_set: Object, now_ns: int) -> str:
    return labels_text(get_in(daemon_set, "spec", "template", "spec", "nodeSelector"))


STRATEGY = Strategy(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS, ErrorGroup.INVALID_FIELDS),
    default=on_spec(_default_spec),
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_update=selector_update_errors,
    validate_status=_validate_status,
    # Upstream's internal Go type keeps this annotation as a field, so metadata-only responses lack it.
    field_annotations=(TEMPLATE_GENERATION,),
    columns=(
        NAME,
        Column("Desired", count_cell("status", "desiredNumberScheduled"), "integer"),
        Column("Current", count_cell("status", "currentNumberScheduled"), "integer"),
        Column("Ready", count_cell("status", "numberReady"), "integer"),
        Column("Up-to-date", count_cell("status", "updatedNumberScheduled"), "integer"),
        Column("Available", count_cell("status", "numberAvailable"), "integer"),
        Column("Node Selector", _node_selector_cell),
        AGE,
        *TEMPLATE_COLUMNS,
        SELECTOR_COLUMN,
    ),
)
