"""The IngressClass kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/networking/validation/validation.go, pkg/apis/networking/v1/defaults.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import CHANGES_FIRST, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import (
    domain_path_errors,
    enum_errors,
    nullable_field_errors,
    present_field_errors,
    required_field_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field, with_field_defaults
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.meta import annotations_of
from kubesim.types import Object

CONTROLLER_SIZE_MAX = 250
DEFAULT_ANNOTATION = "ingressclass.kubernetes.io/is-default-class"


def _default(ingress_class: Object) -> Object:
    return map_field(ingress_class, "spec", lambda spec: with_field_defaults(spec, "parameters", {"scope": "Cluster"}))


def _validate(ingress_class: Object) -> Sequence[FieldError]:
    spec = ingress_class.get("spec") or {}
    errs = metadata_errors(ingress_class, namespaced=False)
    controller = spec.get("controller", "")
    if len(controller) > CONTROLLER_SIZE_MAX:
        errs.append(field.too_long("spec.controller", CONTROLLER_SIZE_MAX))
    errs += domain_path_errors(controller, "spec.controller")
    return errs + present_field_errors(spec, "spec", "parameters", _parameter_errors)


def _parameter_errors(parameters: Object, path: str) -> list[FieldError]:
    errs = nullable_field_errors(parameters, path, "apiGroup", names.check_dns_subdomain)
    for name in ("kind", "name"):
        errs += required_field_errors(parameters, path, name, names.check_path_segment, f"{name} is required")
    scope, namespace = parameters.get("scope"), parameters.get("namespace")
    errs += enum_errors(scope, f"{path}.scope", ("Cluster", "Namespace"), is_required=True)
    if scope == "Namespace":
        errs += required_field_errors(parameters, path, "namespace", names.check_dns_label, "`parameters.scope` is set to 'Namespace'")
    elif scope == "Cluster" and namespace is not None:
        errs.append(field.forbidden(f"{path}.namespace", "`parameters.scope` is set to 'Cluster'"))
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    after, before = get_in(new, "spec", "controller") or "", get_in(old, "spec", "controller") or ""
    return [*metadata_update_errors(new, old), *immutable_errors(after, before, "spec.controller")]


def _name_cell(ingress_class: Object, now_ns: int) -> str:
    name: str = ingress_class["metadata"]["name"]
    return f"{name} (default)" if annotations_of(ingress_class).get(DEFAULT_ANNOTATION) == "true" else name


def _parameters_cell(ingress_class: Object, now_ns: int) -> str:
    parameters = get_in(ingress_class, "spec", "parameters")
    if not parameters:
        return "<none>"
    kind = f"{parameters['kind']}.{parameters['apiGroup']}" if parameters.get("apiGroup") else parameters.get("kind", "")
    return f"{kind}/{parameters.get('name', '')}"


STRATEGY = Strategy(
    update_error_order=CHANGES_FIRST,
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME._replace(cell=_name_cell),
        Column("Controller", field_cell("spec", "controller")),
        Column("Parameters", _parameters_cell),
        AGE,
    ),
)
