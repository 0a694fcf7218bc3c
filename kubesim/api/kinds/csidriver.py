"""The CSIDriver kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

Upstream: pkg/apis/storage/{validation/validation.go,v1/defaults.go}, pkg/registry/storage/csidriver/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Kind
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import duplicate_errors, enum_errors, enum_field_errors, items_with_paths
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_spec, on_spec, with_defaults
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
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
    return {**driver, "metadata": {key: value for key, value in driver["metadata"].items() if key != "generation"}}


def _validate(driver: Object) -> Sequence[FieldError]:
    spec = driver.get("spec") or {}
    errs = metadata_errors(driver, namespaced=False)
    policies = ("File", "None", "ReadWriteOnceWithFSType")
    errs += enum_field_errors(spec, "spec", "fsGroupPolicy", policies)
    audiences: set[str] = set()
    for request, path in items_with_paths(spec.get("tokenRequests"), "spec.tokenRequests"):
        audience = request.get("audience", "")
        seconds = request.get("expirationSeconds")
        errs += duplicate_errors(audience, f"{path}.audience", audiences)
        if seconds is not None and seconds < 600:
            errs.append(field.invalid(f"{path}.expirationSeconds", seconds, "may not specify a duration less than 10 minutes"))
        elif seconds is not None and seconds > 2**32:
            errs.append(field.invalid(f"{path}.expirationSeconds", seconds, "may not specify a duration larger than 2^32 seconds"))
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
    return errs + immutable_errors(after.get("volumeLifecycleModes"), before.get("volumeLifecycleModes"), "spec.volumeLifecycleModes")


def _tokens_cell(driver: Object, now_ns: int) -> str:
    requests = get_in(driver, "spec", "tokenRequests")
    return ",".join(request.get("audience", "") for request in requests) if requests else "<unset>"


KIND = Kind(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_FIELDS),
    group="storage.k8s.io",
    kind="CSIDriver",
    plural="csidrivers",
    namespaced=False,
    schema="io.k8s.api.storage.v1.CSIDriver",
    default=on_spec(_default_spec),
    prepare_create=_prepare_create,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("AttachRequired", "boolean", field_cell("spec", "attachRequired", missing=True)),
        Column("PodInfoOnMount", "boolean", field_cell("spec", "podInfoOnMount", missing=False)),
        Column("StorageCapacity", "boolean", field_cell("spec", "storageCapacity", missing=False)),
        Column("TokenRequests", "string", _tokens_cell),
        Column("RequiresRepublish", "boolean", field_cell("spec", "requiresRepublish", missing=False)),
        Column("Modes", "string", lambda obj, now_ns: ",".join(get_in(obj, "spec", "volumeLifecycleModes") or ()) or "<none>"),
        AGE,
    ),
    allow_unconditional_update=False,
)


def kind_in(release: Release) -> Kind:
    """Return the kind as a release has it."""
    if not release.has("VolumeLimitScaling"):
        return KIND
    defaults = {"preventPodSchedulingIfMissing": False}
    return replace(KIND, default=lambda driver: map_spec(driver, lambda spec: with_defaults(_default_spec(spec), defaults)))
