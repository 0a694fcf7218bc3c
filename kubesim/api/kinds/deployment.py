"""The Deployment kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/apps/deployment/strategy.go, ValidateDeployment in pkg/apis/apps/validation.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import READY_COLUMN, SELECTOR_COLUMN, TEMPLATE_COLUMNS, count_cell
from kubesim.api.kinds.parts.checks import negative_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    empty_status,
    keep_all_but_status,
    keep_status,
    map_field,
    on_spec,
    with_defaults,
    with_field_defaults,
    with_key,
    without_key,
)
from kubesim.api.kinds.parts.counts import int_or_percent_errors, is_zero, over_100_percent_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors, negative_value_errors
from kubesim.api.kinds.parts.pod_spec import default_template
from kubesim.api.kinds.parts.workload import (
    available_replicas_errors,
    collision_count_errors,
    selector_errors,
    selector_update_errors,
    status_count_errors,
    template_errors,
)
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

ROLLING_UPDATE, RECREATE = "RollingUpdate", "Recreate"
_SPEC_DEFAULTS = {"replicas": 1, "strategy": {}, "revisionHistoryLimit": 10, "progressDeadlineSeconds": 600}
_ROLLING_UPDATE_DEFAULTS = {"maxUnavailable": "25%", "maxSurge": "25%"}


# ``IdentityMemo`` caches a function's result by the identity of its argument, so an unchanged spec is processed only once.
@IdentityMemo
def _default_strategy(strategy: Object) -> Object:
    defaulted = with_defaults(strategy, {"type": ROLLING_UPDATE})
    if defaulted["type"] != ROLLING_UPDATE:
        return defaulted
    return with_field_defaults(with_defaults(defaulted, {"rollingUpdate": {}}), "rollingUpdate", _ROLLING_UPDATE_DEFAULTS)


@IdentityMemo
def _default_spec(spec: Object) -> Object:
    return map_field(map_field(with_defaults(spec, _SPEC_DEFAULTS), "strategy", _default_strategy), "template", default_template)


def _prepare_status(new: Object, old: Object) -> Object:
    """Prepare a status update, which cannot change a Deployment's labels."""
    prepared = keep_all_but_status(new, old)
    labels = old["metadata"].get("labels")
    if new["metadata"].get("labels") is labels:
        return prepared
    metadata = without_key(new["metadata"], "labels")
    return {**prepared, "metadata": with_key(metadata, "labels", labels) if labels else metadata}


@IdentityMemo
def _strategy_errors(strategy: Object) -> list[FieldError]:
    at = "spec.strategy"
    rolling = strategy.get("rollingUpdate")
    if strategy.get("type") == RECREATE:
        if rolling is not None:
            return [field.forbidden(f"{at}.rollingUpdate", "may not be specified when strategy `type` is 'Recreate'")]
        return []
    if strategy.get("type") != ROLLING_UPDATE:
        error_value = {"Type": strategy.get("type", ""), "RollingUpdate": rolling}  # upstream prints the Go field names
        return [field.not_supported(at, error_value, [RECREATE, ROLLING_UPDATE])]
    if rolling is None:
        return [field.required(f"{at}.rollingUpdate", "this should be defaulted and never be nil")]
    return _rolling_errors(rolling, f"{at}.rollingUpdate")


def _rolling_errors(rolling: Object, path: str) -> list[FieldError]:
    unavailable, surge = rolling.get("maxUnavailable"), rolling.get("maxSurge")
    errs = int_or_percent_errors(unavailable, f"{path}.maxUnavailable")
    errs += int_or_percent_errors(surge, f"{path}.maxSurge")
    if is_zero(unavailable) and is_zero(surge):
        errs.append(field.invalid(f"{path}.maxUnavailable", unavailable, "may not be 0 when `maxSurge` is 0"))
    return errs + over_100_percent_errors(unavailable, f"{path}.maxUnavailable")


@IdentityMemo
def _spec_errors(spec: Object) -> list[FieldError]:
    errs = negative_fields_errors(spec, "spec", "replicas")
    errs += selector_errors(spec, "empty selector is invalid for deployment")
    errs += template_errors(spec, "spec.template")
    errs += _strategy_errors(spec.get("strategy") or {})
    errs += negative_fields_errors(spec, "spec", "minReadySeconds", "revisionHistoryLimit")
    deadline = spec.get("progressDeadlineSeconds")
    errs += negative_value_errors(deadline, "spec.progressDeadlineSeconds")
    if deadline is not None and deadline <= (spec.get("minReadySeconds") or 0):
        errs.append(field.invalid("spec.progressDeadlineSeconds", deadline, "must be greater than minReadySeconds"))
    return errs


def _validate(deployment: Object) -> Sequence[FieldError]:
    return metadata_errors(deployment) + _spec_errors(deployment["spec"])


_STATUS_COUNT_FIELDS = (
    "observedGeneration",
    "replicas",
    "updatedReplicas",
    "readyReplicas",
    "availableReplicas",
    "unavailableReplicas",
    "collisionCount",
)


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    status = new.get("status") or {}
    errs = metadata_update_errors(new, old)
    errs += status_count_errors(
        status,
        counts=(*_STATUS_COUNT_FIELDS, "terminatingReplicas"),  # must not be negative
        bounded=("updatedReplicas", "readyReplicas", "availableReplicas"),  # must not exceed status.replicas
    )
    return errs + available_replicas_errors(status, "readyReplicas") + collision_count_errors(new, old)


STRATEGY = Strategy(
    update_error_order=WITHOUT_INVALID_METADATA,
    default=on_spec(_default_spec),
    prepare_create=empty_status,
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    # Upstream's internal Go type keeps this annotation as a field, so metadata-only responses lack it.
    field_annotations=("deprecated.deployment.rollback.to",),
    validate=_validate,
    validate_update=selector_update_errors,
    validate_status=_validate_status,
    columns=(
        NAME,
        READY_COLUMN,
        Column("Up-to-date", count_cell("status", "updatedReplicas")),
        Column("Available", count_cell("status", "availableReplicas")),
        AGE,
        *TEMPLATE_COLUMNS,
        SELECTOR_COLUMN,
    ),
)
