"""The StatefulSet kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/apps/statefulset/strategy.go, ValidateStatefulSet in pkg/apis/apps/validation.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go.go_dump import as_struct
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Strategy
from kubesim.api.kinds.parts.cells import READY_COLUMN, TEMPLATE_COLUMNS
from kubesim.api.kinds.parts.checks import enum_errors, negative_fields_errors, optional_field_errors
from kubesim.api.kinds.parts.claim import claim_spec_errors, default_claim
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    initial_status,
    keep_all_but_status,
    keep_status,
    map_field,
    map_field_items,
    map_spec,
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
    pod_template_errors,
    selector_errors,
    status_count_errors,
    template_errors,
)
from kubesim.api.release import Release
from kubesim.types import Object

ROLLING_UPDATE, ON_DELETE, RECREATE = "RollingUpdate", "OnDelete", "Recreate"
ORDERED_READY, PARALLEL = "OrderedReady", "Parallel"
_SPEC_DEFAULTS = {"replicas": 1, "podManagementPolicy": ORDERED_READY, "revisionHistoryLimit": 10, "updateStrategy": {}}
_RETENTION_DEFAULTS = {"whenDeleted": "Retain", "whenScaled": "Retain"}
_MUTABLE_FIELDS = (
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
)
_IMMUTABLE_MESSAGE = (
    "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', "
    "'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"
)


def _default_strategy(strategy: Object) -> Object:
    if "type" not in strategy:  # a strategy that names its type gets no ``rollingUpdate``
        strategy = with_defaults(strategy, {"type": ROLLING_UPDATE, "rollingUpdate": {}})
    return _with_rolling_defaults(strategy, {"partition": 0})


def _with_rolling_defaults(strategy: Object, defaults: Object) -> Object:
    if strategy["type"] != ROLLING_UPDATE:
        return strategy
    return with_field_defaults(strategy, "rollingUpdate", defaults)


def _default_spec(spec: Object) -> Object:
    defaulted = map_field(with_defaults(spec, _SPEC_DEFAULTS), "updateStrategy", _default_strategy)
    defaulted = map_field(
        with_defaults(defaulted, {"persistentVolumeClaimRetentionPolicy": _RETENTION_DEFAULTS}),
        "persistentVolumeClaimRetentionPolicy",
        _default_retention,
    )
    defaulted = map_field_items(defaulted, "volumeClaimTemplates", _default_claim_template)
    return map_field(defaulted, "template", default_template)


def _default_retention(policy: Object) -> Object:
    return with_defaults(policy, _RETENTION_DEFAULTS)


def _default_claim_template(template: Object) -> Object:
    defaulted = with_key(with_key(default_claim(template), "kind", "PersistentVolumeClaim"), "apiVersion", "v1")
    return with_field_defaults(with_defaults(defaulted, {"status": {}}), "status", {"phase": "Pending"})


def _default(stateful_set: Object) -> Object:
    return map_spec(stateful_set, _default_spec)


def _prepare_status(new: Object, old: Object) -> Object:
    prepared = keep_all_but_status(new, old)
    return with_field_defaults(prepared, "status", {"replicas": 0, "availableReplicas": 0})


def _unknown_strategy_error(strategy: Object, has_recreate: bool) -> FieldError:
    choices = f"'{ROLLING_UPDATE}', '{ON_DELETE}', or '{RECREATE}'" if has_recreate else f"'{ROLLING_UPDATE}' or '{ON_DELETE}'"
    return field.invalid("spec.updateStrategy", as_struct(strategy, "io.k8s.api.apps.v1.StatefulSetUpdateStrategy"), f"must be {choices}")


def _new_recreate_errors(spec: Object, old_spec: Object, has_recreate: bool) -> list[FieldError]:
    """Without its feature gate, only a StatefulSet that already has the strategy Recreate may keep it."""
    is_new = get_in(spec, "updateStrategy", "type") == RECREATE != get_in(old_spec, "updateStrategy", "type")
    return [_unknown_strategy_error(spec["updateStrategy"], has_recreate)] if is_new and not has_recreate else []


def _strategy_errors(strategy: Object, path: str, has_recreate: bool) -> list[FieldError]:
    rolling, type_ = strategy.get("rollingUpdate"), strategy.get("type")
    if type_ in (ON_DELETE, RECREATE):
        if rolling is None:
            return []
        error_value = {"Partition": rolling.get("partition"), "MaxUnavailable": rolling.get("maxUnavailable")}
        return [field.invalid(f"{path}.rollingUpdate", error_value, "only allowed for updateStrategy 'RollingUpdate'")]
    if type_ != ROLLING_UPDATE:
        return [_unknown_strategy_error(strategy, has_recreate) if type_ else field.required(path)]
    errs = negative_fields_errors(rolling or {}, f"{path}.rollingUpdate", "partition")
    unavailable = (rolling or {}).get("maxUnavailable")
    if unavailable is not None:
        at = f"{path}.rollingUpdate.maxUnavailable"
        errs += int_or_percent_errors(unavailable, at)
        if is_zero(unavailable):
            errs.append(field.invalid(at, unavailable, "cannot be 0"))
        errs += over_100_percent_errors(unavailable, at)
    return errs


def _spec_errors(spec: Object, has_recreate: bool) -> list[FieldError]:
    errs: list[FieldError] = []
    policy = spec.get("podManagementPolicy", "")
    if policy not in (ORDERED_READY, PARALLEL):
        detail = f"must be '{ORDERED_READY}' or '{PARALLEL}'"
        errs.append(field.invalid("spec.podManagementPolicy", policy, detail) if policy else field.required("spec.podManagementPolicy"))
    errs += _strategy_errors(spec.get("updateStrategy") or {}, "spec.updateStrategy", has_recreate)
    for name, choice in (spec.get("persistentVolumeClaimRetentionPolicy") or {}).items():
        errs += enum_errors(choice, f"spec.persistentVolumeClaimRetentionPolicy.{name}", ("Retain", "Delete"))
    errs += negative_fields_errors(spec, "spec", "replicas", "minReadySeconds")
    errs += negative_value_errors(get_in(spec, "ordinals", "start"), "spec.ordinals.start")
    errs += selector_errors(spec, "empty selector is invalid for statefulset")
    errs += template_errors(spec, "spec.template", with_spec=False)
    return errs


def _pod_errors(spec: Object) -> list[FieldError]:
    """Validate the spec of the Pods as the controller will make it: with a volume for each claim, and its own host name."""
    claims = dict.fromkeys(get_in(template, "metadata", "name") or "" for template in spec.get("volumeClaimTemplates") or ())
    pod_spec = without_key(without_key(get_in(spec, "template", "spec") or {}, "hostname"), "subdomain")
    if claims:
        claim_volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
        other_volumes = [volume for volume in pod_spec.get("volumes", ()) if volume.get("name") not in claims]
        pod_spec = {**pod_spec, "volumes": claim_volumes + other_volumes}
    return pod_template_errors({"spec": pod_spec}, "spec.template")


def _validate(stateful_set: Object, has_recreate: bool = False) -> Sequence[FieldError]:
    return metadata_errors(stateful_set, check=names.check_dns_label) + _spec_errors(stateful_set["spec"], has_recreate)


def _validate_create(stateful_set: Object, has_recreate: bool = False) -> Sequence[FieldError]:
    """Validate the immutable fields, which upstream checks only on create, and the spec of the Pods."""
    spec = stateful_set["spec"]
    errs = _new_recreate_errors(spec, {}, has_recreate) + optional_field_errors(spec, "spec", "serviceName", names.check_dns_label)
    for index, template in enumerate(spec.get("volumeClaimTemplates") or ()):
        errs += claim_spec_errors(template.get("spec") or {}, f"spec.volumeClaimTemplates[{index}].spec")
    return errs + _pod_errors(spec)


def _validate_update(new: Object, old: Object, has_recreate: bool = False) -> Sequence[FieldError]:
    before, after = old["spec"], new["spec"]
    errs = metadata_update_errors(new, old) + _new_recreate_errors(after, before, has_recreate)
    changed = [name for name in {**before, **after} if before.get(name) != after.get(name)]
    if "template" in changed and not _pod_errors(before):  # a StatefulSet that is already invalid may be updated
        errs += _pod_errors(after)
    return errs if all(name in _MUTABLE_FIELDS for name in changed) else [*errs, field.forbidden("spec", _IMMUTABLE_MESSAGE)]


_STATUS_COUNT_FIELDS = ("replicas", "readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas")


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    status = new.get("status") or {}
    non_negative_fields = (*_STATUS_COUNT_FIELDS, "observedGeneration", "collisionCount")
    bounded_by_replicas = _STATUS_COUNT_FIELDS[1:]  # every count but "replicas" itself
    errs = status_count_errors(status, non_negative_fields, bounded=bounded_by_replicas)
    errs += available_replicas_errors(status, ready_field_name="status.readyReplicas")  # availableReplicas must not exceed readyReplicas
    return errs + metadata_update_errors(new, old) + collision_count_errors(new, old)


STRATEGY = Strategy(
    update_error_order=WITHOUT_INVALID_METADATA,
    default=_default,
    prepare_create=initial_status({"replicas": 0, "availableReplicas": 0}),
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_create=_validate_create,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=(NAME, READY_COLUMN, AGE, *TEMPLATE_COLUMNS),
)


def _default_with_max_unavailable(stateful_set: Object) -> Object:
    add_default = partial(_with_rolling_defaults, defaults={"maxUnavailable": 1})
    return map_spec(_default(stateful_set), lambda spec: map_field(spec, "updateStrategy", add_default))


def strategy_in(release: Release) -> Strategy:
    strategy = replace(STRATEGY, default=_default_with_max_unavailable) if release.has("MaxUnavailableStatefulSet") else STRATEGY
    if not release.has("StatefulSetRecreateStrategy"):
        return strategy
    return replace(
        strategy,
        validate=partial(_validate, has_recreate=True),
        validate_create=partial(_validate_create, has_recreate=True),
        validate_update=partial(_validate_update, has_recreate=True),
    )
