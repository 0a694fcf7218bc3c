"""The CSIDriver kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/storage/{validation/validation.go,v1/defaults.go}, pkg/registry/storage/csidriver/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import (
    duplicate_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    present_field_errors,
    token_lifetime_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_spec, on_spec, with_defaults
from kubesim.api.kinds.parts.metadata import immutable_errors, immutable_fields_errors, metadata_errors, metadata_update_errors
from kubesim.api.meta import with_metadata
from kubesim.api.release import Release
from kubesim.types import Object

ALLOCATABLE_UPDATE_SECONDS_MIN = 10
_DEFAULTS = {
    "attachRequired": True,
    "podInfoOnMount": False,
    "storageCapacity": False,
    "fsGroupPolicy": "ReadWriteOnceWithFSType",
    "requiresRepublish": False,
    "seLinuxMount": False,
}


def _default_spec(spec: Object) -> Object:
    defaulted = with_defaults(spec, _DEFAULTS)
    return defaulted if defaulted.get("volumeLifecycleModes") else {**defaulted, "volumeLifecycleModes": ["Persistent"]}


def _prepare_create(driver: Object) -> Object:
    """Remove ``metadata.generation``. A new CSIDriver has none, and the first change sets it to 1."""
    return with_metadata(driver, generation=None)


def _validate(driver: Object) -> Sequence[FieldError]:
    spec = driver.get("spec") or {}
    errs = metadata_errors(driver, namespaced=False)
    policies = ("File", "None", "ReadWriteOnceWithFSType")
    errs += enum_field_errors(spec, "spec", "fsGroupPolicy", policies)
    audiences: set[str] = set()
    for request, path in items_with_paths(spec.get("tokenRequests"), "spec.tokenRequests"):
        audience = request.get("audience", "")
        errs += duplicate_errors(audience, f"{path}.audience", audiences)
        errs += present_field_errors(request, path, "expirationSeconds", token_lifetime_errors)
    for mode in spec.get("volumeLifecycleModes") or ():
        errs += enum_errors(mode, "spec.volumeLifecycleModes", ("Persistent", "Ephemeral"))
    period = spec.get("nodeAllocatableUpdatePeriodSeconds")
    if period is not None and period < ALLOCATABLE_UPDATE_SECONDS_MIN:
        detail = f"must be greater than or equal to {ALLOCATABLE_UPDATE_SECONDS_MIN} seconds"
        errs.append(field.invalid("spec.nodeAllocatableUpdatePeriodSeconds", period, detail))
    in_secrets = spec.get("serviceAccountTokenInSecrets")
    if in_secrets is not None and not spec.get("tokenRequests"):
        detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified"
        errs.append(field.invalid("spec.serviceAccountTokenInSecrets", in_secrets, detail))
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    after, before = new.get("spec") or {}, old.get("spec") or {}
    errs = metadata_update_errors(new, old)
    errs += immutable_errors(after.get("attachRequired"), before.get("attachRequired"), "spec.attachedRequired")  # sic, as upstream
    return errs + immutable_fields_errors(new, old, "spec.volumeLifecycleModes")


def _tokens_cell(driver: Object, now_ns: int) -> str:
    requests = get_in(driver, "spec", "tokenRequests")
    return ",".join(request.get("audience", "") for request in requests) if requests else "<unset>"


STRATEGY = Strategy(
    update_error_order=WITHOUT_INVALID_METADATA,
    default=on_spec(_default_spec),
    prepare_create=_prepare_create,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("AttachRequired", field_cell("spec", "attachRequired", missing=True), "boolean"),
        Column("PodInfoOnMount", field_cell("spec", "podInfoOnMount", missing=False), "boolean"),
        Column("StorageCapacity", field_cell("spec", "storageCapacity", missing=False), "boolean"),
        Column("TokenRequests", _tokens_cell),
        Column("RequiresRepublish", field_cell("spec", "requiresRepublish", missing=False), "boolean"),
        Column("Modes", lambda obj, now_ns: ",".join(get_in(obj, "spec", "volumeLifecycleModes") or ()) or "<none>"),
        AGE,
    ),
    allow_unconditional_update=False,
)


def strategy_in(release: Release) -> Strategy:
    if not release.has("VolumeLimitScaling"):
        return STRATEGY
    defaults = {"preventPodSchedulingIfMissing": False}
    return replace(STRATEGY, default=lambda driver: map_spec(driver, lambda spec: with_defaults(_default_spec(spec), defaults)))
