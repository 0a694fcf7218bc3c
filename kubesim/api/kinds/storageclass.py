"""The StorageClass kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/storage/validation/validation.go, pkg/apis/storage/v1/defaults.go.
"""

from collections.abc import Iterable, Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import duplicate_key_errors, enum_errors, items_with_paths, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import with_defaults
from kubesim.api.kinds.parts.metadata import immutable_fields_errors, metadata_errors, metadata_update_errors
from kubesim.api.meta import annotations_of
from kubesim.api.volume_annotations import BETA_IS_DEFAULT_CLASS, IS_DEFAULT_CLASS
from kubesim.types import Object

PARAMETERS_MAX, PARAMETERS_BYTES_MAX = 512, 256 * 1024
DEFAULT_CLASS_ANNOTATIONS = (IS_DEFAULT_CLASS, BETA_IS_DEFAULT_CLASS)
_FORBIDDEN = "updates to {} are forbidden."


def _default(storage_class: Object) -> Object:
    return with_defaults(storage_class, {"reclaimPolicy": "Delete", "volumeBindingMode": "Immediate"})


def _validate(storage_class: Object) -> Sequence[FieldError]:
    errs = metadata_errors(storage_class, namespaced=False)
    errs += provisioner_errors(storage_class.get("provisioner", ""), "provisioner")
    errs += parameter_errors(storage_class.get("parameters") or {})
    errs += enum_errors(storage_class.get("reclaimPolicy") or None, "reclaimPolicy", ("Delete", "Retain"))
    modes = ("Immediate", "WaitForFirstConsumer")
    errs += enum_errors(storage_class.get("volumeBindingMode"), "volumeBindingMode", modes, is_required=True)
    return errs + _topology_errors(storage_class.get("allowedTopologies") or ())


def _topology_errors(terms: Sequence[Object]) -> list[FieldError]:
    """Validate ``allowedTopologies``, which must not repeat a term. Upstream omits the term's index from errors."""
    path = "allowedTopologies"
    errs: list[FieldError] = []
    earlier_terms: list[dict[str, set[str]]] = []
    for index, term in enumerate(terms):
        values_by_key: dict[str, set[str]] = {}
        for expression, at in items_with_paths(term.get("matchLabelExpressions"), f"{path}.matchLabelExpressions"):
            key = expression.get("key", "")
            values = expression.get("values") or []
            if not values:
                errs.append(field.required(f"{at}.values"))
            errs += duplicate_key_errors(values, f"{at}.values")
            errs += syntax_errors(key, f"{at}.key", names.check_qualified_name)
            if key in values_by_key:
                errs.append(field.duplicate(f"{at}.key", key))
            values_by_key[key] = {*values}
        if not values_by_key or values_by_key in earlier_terms:  # upstream takes an empty term for a duplicate
            errs.append(field.duplicate(f"{path}[{index}].matchLabelExpressions", ""))
        earlier_terms.append(values_by_key)
    return errs


def provisioner_errors(name: str, path: str) -> list[FieldError]:
    """Validate a provisioner or driver name. It is checked, and shown in errors, in lower case."""
    return syntax_errors(name.lower(), path, names.check_qualified_name) if name else [field.required(path)]


def parameter_errors(parameters: Object) -> list[FieldError]:
    """Validate the ``parameters`` of a class."""
    if len(parameters) > PARAMETERS_MAX:
        return [field.too_long("parameters", PARAMETERS_MAX)]
    errs = [field.invalid("parameters", key, "field can not be empty.") for key in parameters if not key]
    size = sum(len(key) + len(value) for key, value in parameters.items())
    return [*errs, field.too_long("parameters", PARAMETERS_BYTES_MAX)] if size > PARAMETERS_BYTES_MAX else errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    for name in ("parameters", "reclaimPolicy"):
        if (new.get(name) or None) != (old.get(name) or None):
            errs.append(field.forbidden(name, _FORBIDDEN.format(name)))
    return errs + immutable_fields_errors(new, old, "provisioner", "volumeBindingMode")


def is_default(storage_class: Object) -> bool:
    return any(annotations_of(storage_class).get(annotation) == "true" for annotation in DEFAULT_CLASS_ANNOTATIONS)


def default_storage_class(classes: Iterable[Object]) -> Object | None:
    """Return the default StorageClass: the newest one marked as default, with ties broken by name."""
    defaults = sorted(filter(is_default, classes), key=lambda candidate: str(candidate["metadata"]["name"]))
    return max(defaults, key=lambda candidate: str(candidate["metadata"]["creationTimestamp"]), default=None)


def _name_cell(storage_class: Object, now_ns: int) -> str:
    name: str = storage_class["metadata"]["name"]
    return f"{name} (default)" if is_default(storage_class) else name


STRATEGY = Strategy(
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME._replace(cell=_name_cell),
        Column("Provisioner", field_cell("provisioner")),
        Column("ReclaimPolicy", field_cell("reclaimPolicy")),
        Column("VolumeBindingMode", field_cell("volumeBindingMode", missing="<unset>")),
        Column("AllowVolumeExpansion", field_cell("allowVolumeExpansion", missing=False)),
        AGE,
    ),
    has_generation=False,
)
