"""StorageClass. Upstream: pkg/apis/storage/validation/validation.go, pkg/apis/storage/v1/defaults.go."""

from collections.abc import Iterable, Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.checks import choice_errors, text_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import fill
from kubesim.api.meta import annotations_of
from kubesim.types import Object

PARAMETERS_MAX, PARAMETERS_BYTES_MAX = 512, 256 * 1024
DEFAULT_MARKS = ("storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class")
_FORBIDDEN = "updates to {} are forbidden."


def _default(storage: Object) -> Object:
    return fill(storage, {"reclaimPolicy": "Delete", "volumeBindingMode": "Immediate"})


def _validate(storage: Object) -> Sequence[FieldError]:
    wrong = metadata_errors(storage, namespaced=False)
    wrong += provisioner_errors(storage.get("provisioner", ""), "provisioner")
    wrong += parameter_errors(storage.get("parameters") or {})
    wrong += choice_errors(storage.get("reclaimPolicy"), "reclaimPolicy", ("Delete", "Retain"))
    modes = ("Immediate", "WaitForFirstConsumer")
    wrong += choice_errors(storage.get("volumeBindingMode"), "volumeBindingMode", modes, is_required=True)
    return wrong + _topology_errors(storage.get("allowedTopologies") or ())


def _topology_errors(terms: Sequence[Object]) -> list[FieldError]:
    """Validate ``allowedTopologies``, which must not repeat a term. Upstream omits the term's index from errors."""
    path = "allowedTopologies"
    wrong: list[FieldError] = []
    before: list[dict[str, set[str]]] = []
    for index, term in enumerate(terms):
        found: dict[str, set[str]] = {}
        for number, expression in enumerate(term.get("matchLabelExpressions") or ()):
            at, key, values = f"{path}.matchLabelExpressions[{number}]", expression.get("key", ""), expression.get("values") or []
            wrong += [] if values else [field.required(f"{at}.values")]
            wrong += [field.duplicate(f"{at}.values[{i}]", value) for i, value in enumerate(values) if value in values[:i]]
            wrong += text_errors(key, f"{at}.key", names.check_qualified_name)
            wrong += [field.duplicate(f"{at}.key", key)] if key in found else []
            found[key] = {*values}
        if found in before:
            wrong.append(field.duplicate(f"{path}[{index}].matchLabelExpressions", ""))
        before.append(found)
    return wrong


def provisioner_errors(name: str, path: str) -> list[FieldError]:
    """Validate a provisioner or driver name. It is checked, and shown in errors, in lower case."""
    return text_errors(name.lower(), path, names.check_qualified_name) if name else [field.required(path)]


def parameter_errors(parameters: Object) -> list[FieldError]:
    """Validate the ``parameters`` of a class."""
    if len(parameters) > PARAMETERS_MAX:
        return [field.too_long("parameters", PARAMETERS_MAX)]
    wrong = [field.invalid("parameters", key, "field can not be empty.") for key in parameters if not key]
    size = sum(len(key) + len(value) for key, value in parameters.items())
    return [*wrong, field.too_long("parameters", PARAMETERS_BYTES_MAX)] if size > PARAMETERS_BYTES_MAX else wrong


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    wrong = metadata_update_errors(new, old)
    for name in ("parameters", "reclaimPolicy"):
        if (new.get(name) or None) != (old.get(name) or None):
            wrong.append(field.forbidden(name, _FORBIDDEN.format(name)))
    wrong += immutable_errors(new.get("provisioner"), old.get("provisioner"), "provisioner")
    if new.get("volumeBindingMode") != old.get("volumeBindingMode"):
        wrong.append(field.invalid("volumeBindingMode", new.get("volumeBindingMode"), "field is immutable"))
    return wrong


def is_default(storage: Object) -> bool:
    """Whether a class is marked as the default."""
    return any(annotations_of(storage).get(mark) == "true" for mark in DEFAULT_MARKS)


def default_of(classes: Iterable[Object]) -> Object | None:
    """The default StorageClass: the newest one marked as default, with ties broken by name."""
    marked = sorted(filter(is_default, classes), key=lambda found: str(found["metadata"]["name"]))
    return max(marked, key=lambda found: str(found["metadata"]["creationTimestamp"]), default=None)


def _name_cell(storage: Object, now_ns: int) -> str:
    name: str = storage["metadata"]["name"]
    return f"{name} (default)" if is_default(storage) else name


KIND = Kind(
    group="storage.k8s.io",
    version="v1",
    kind="StorageClass",
    plural="storageclasses",
    namespaced=False,
    short_names=("sc",),
    schema="io.k8s.api.storage.v1.StorageClass",
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME._replace(cell=_name_cell),
        Column("Provisioner", "string", at("provisioner")),
        Column("ReclaimPolicy", "string", at("reclaimPolicy")),
        Column("VolumeBindingMode", "string", at("volumeBindingMode", missing="<unset>")),
        Column("AllowVolumeExpansion", "string", at("allowVolumeExpansion", missing=False)),
        AGE,
    ),
    has_generation=False,
)
