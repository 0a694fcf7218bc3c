"""The PriorityClass kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

The value and the preemption policy of a PriorityClass are immutable.

Upstream: pkg/apis/scheduling/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Kind
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import with_defaults
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object

USER_PRIORITY_MAX = 1_000_000_000
SYSTEM_PREFIX = "system-"
SYSTEM_CLASSES = {"system-node-critical": 2_000_001_000, "system-cluster-critical": 2_000_000_000}
_POLICIES = ("Never", "PreemptLowerPriority")


def _default(priority_class: Object) -> Object:
    return with_defaults(priority_class, {"preemptionPolicy": "PreemptLowerPriority"})


def _validate(priority_class: Object) -> Sequence[FieldError]:
    errs = metadata_errors(priority_class, namespaced=False)
    name, value = priority_class["metadata"].get("name", ""), priority_class.get("value", 0)
    if name.startswith(SYSTEM_PREFIX):
        problem = _system_problem(name, value, bool(priority_class.get("globalDefault")))
        if problem:
            detail = "priority class names with 'system-' prefix are reserved for system use only. error: "
            errs.append(field.forbidden("metadata.name", detail + problem))
    elif value > USER_PRIORITY_MAX:
        detail = f"maximum allowed value of a user defined priority is {USER_PRIORITY_MAX}"
        errs.append(field.forbidden("value", detail))
    policy = priority_class.get("preemptionPolicy")
    if policy is not None and policy not in _POLICIES:
        errs.append(field.not_supported("preemptionPolicy", policy, ("PreemptLowerPriority", "Never")))
    return errs


def _system_problem(name: str, value: int, is_default: bool) -> str:
    """Return a message on how a class differs from the built-in system class of that name, or "" if it does not."""
    system_value = SYSTEM_CLASSES.get(name)
    if system_value is None:
        return f"{name} is not a known system priority class"
    if value != system_value:
        return f"value of {name} PriorityClass must be {system_value}"
    return f"globalDefault of {name} PriorityClass must be false" if is_default else ""


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    if new.get("value", 0) != old.get("value", 0):
        errs.append(field.forbidden("value", "may not be changed in an update."))
    if new.get("preemptionPolicy") != old.get("preemptionPolicy"):
        errs.append(field.invalid("preemptionPolicy", new.get("preemptionPolicy"), "field is immutable"))
    return errs


KIND = Kind(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS),
    group="scheduling.k8s.io",
    kind="PriorityClass",
    plural="priorityclasses",
    namespaced=False,
    short_names=("pc",),
    schema="io.k8s.api.scheduling.v1.PriorityClass",
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("Value", "integer", lambda priority_class, now_ns: priority_class.get("value", 0)),
        Column("Global-Default", "boolean", lambda priority_class, now_ns: bool(priority_class.get("globalDefault"))),
        AGE,
        Column("PreemptionPolicy", "string", lambda priority_class, now_ns: priority_class.get("preemptionPolicy", "")),
    ),
)
