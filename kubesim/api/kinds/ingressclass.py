"""The IngressClass kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

Upstream: pkg/apis/networking/validation/validation.go, pkg/apis/networking/v1/defaults.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Kind
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import domain_path_errors, enum_errors, required_field_errors, struct_field_errors, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field, with_field_defaults
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.meta import annotations_of
from kubesim.types import Object

CONTROLLER_SIZE_MAX = 250
DEFAULT_ANNOTATION = "ingressclass.kubernetes.io/is-default-class"


def _default(ingress_class: Object) -> Object:
    return map_field(
        ingress_class,
        "spec",
        lambda spec: with_field_defaults(spec, "parameters", {"scope": "Cluster"}),
    )


def _validate(ingress_class: Object) -> Sequence[FieldError]:
    spec = ingress_class.get("spec") or {}
    errs = metadata_errors(ingress_class, namespaced=False)
    controller = spec.get("controller", "")
    if len(controller) > CONTROLLER_SIZE_MAX:
        errs.append(field.too_long("spec.controller", CONTROLLER_SIZE_MAX))
    errs += domain_path_errors(controller, "spec.controller")
    errs += struct_field_errors(spec, "spec", "parameters", _parameter_errors)
    return errs


def _parameter_errors(parameters: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    if "apiGroup" in parameters:
        errs += syntax_errors(parameters["apiGroup"], f"{path}.apiGroup", names.check_dns_subdomain)
    for name in ("kind", "name"):
        errs += required_field_errors(parameters, path, name, names.check_path_segment, f"{name} is required")
    scope, namespace = parameters.get("scope"), parameters.get("namespace")
    errs += enum_errors(scope, f"{path}.scope", ("Cluster", "Namespace"), is_required=True)
    if scope == "Namespace":
        if not namespace:
            errs.append(field.required(f"{path}.namespace", "`parameters.scope` is set to 'Namespace'"))
        else:
            errs += syntax_errors(namespace, f"{path}.namespace", names.check_dns_label)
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


KIND = Kind(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS, ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS),
    group="networking.k8s.io",
    kind="IngressClass",
    plural="ingressclasses",
    namespaced=False,
    schema="io.k8s.api.networking.v1.IngressClass",
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME._replace(cell=_name_cell),
        Column("Controller", "string", field_cell("spec", "controller")),
        Column("Parameters", "string", _parameters_cell),
        AGE,
    ),
)
