"""Validation of the CEL expressions in admission policies and match conditions.

They are type-checked when the policy or webhook is written. The CEL variable ``object`` has the type ``dyn`` unless the caller provides a
type. The request, the namespace and the policy's variables are always typed.

Upstream: pkg/apis/admissionregistration/validation/validation.go, apiserver/pkg/admission/plugin/cel (compile.go, composition.go) and
apiserver/pkg/cel/mutation.
"""

import re
from collections.abc import Mapping, Sequence

from kubesim.api import field, names
from kubesim.api.cel.errors import CompileError
from kubesim.api.cel.lexer import RESERVED
from kubesim.api.cel.types import BOOL, BYTES, DYN, NULL, SCALARS, STRING, DeclType, Type, list_of, parse_type
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    duplicate_errors,
    enum_field_errors,
    items_with_paths,
    required_syntax_errors,
    syntax_errors,
    too_many_errors,
)
from kubesim.api.meta import without_keys
from kubesim.types import Object

_FIELD_DECLARATIONS = {  # fields of the types available to every expression
    "kubernetes.GroupVersionKind": "group string, version string, kind string",
    "kubernetes.GroupVersionResource": "group string, version string, resource string",
    "kubernetes.UserInfo": "username string, uid string, groups list(string), extra map(string,list(string))",
    "kubernetes.AdmissionRequest": "kind kubernetes.GroupVersionKind, resource kubernetes.GroupVersionResource, subResource string, "
    "requestKind kubernetes.GroupVersionKind, requestResource kubernetes.GroupVersionResource, requestSubResource string, name string, "
    "namespace string, operation string, userInfo kubernetes.UserInfo, dryRun bool, options dyn",
    "kubernetes.Namespace": "metadata kubernetes.NamespaceMetadata, spec kubernetes.NamespaceSpec, status kubernetes.NamespaceStatus",
    "kubernetes.NamespaceMetadata": "name string, generateName string, namespace string, labels map(string,string), "
    "annotations map(string,string), UID string, creationTimestamp timestamp, deletionGracePeriodSeconds int, deletionTimestamp timestamp, "
    "generation int, resourceVersion string, finalizers list(string)",
    "kubernetes.NamespaceSpec": "finalizers list(string)",
    "kubernetes.NamespaceStatus": "phase string",
    "JSONPatch": "op string, path string, from string, value dyn",
}


def _object_type(type_name: str) -> Type:
    """Return the CEL type of an object with fields, such as "kubernetes.UserInfo". Its ``of`` attribute is ``type_name``."""
    return Type("object", of=type_name)


def _parse_field_type(text: str) -> Type:
    return _object_type(text) if text in _FIELD_DECLARATIONS else parse_type(text)


def _parse_fields(text: str) -> dict[str, Type]:
    """Parse field declarations of the form "name type, name type"."""
    return {name: _parse_field_type(type_) for name, _, type_ in (declaration.partition(" ") for declaration in text.split(", "))}


FIELDS: Mapping[str, Mapping[str, Type]] = {name: _parse_fields(text) for name, text in _FIELD_DECLARATIONS.items()}
VARIABLES = _object_type("kubernetes.variables")
AUTHORIZER = Type("kubernetes.authorization.Authorizer")
REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge")
CONDITIONS_MAX, VALUE_SIZE_MAX = 64, 5 * 1024
_UNSPECIFIED = "expression is not specified"
_is_identifier = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*\Z").match
# The result types of the two kinds of mutation.
APPLY_CONFIGURATION_TYPE = _object_type("Object")
JSON_PATCH_LIST_TYPE = list_of(_object_type("JSONPatch"))
# The type names that a mutation can use to construct values, as in ``Object{...}``. In CEL, the name of a type T has the type type(T).
CONSTRUCTIBLE_TYPES = {"Object": Type("type", (APPLY_CONFIGURATION_TYPE,)), "JSONPatch": Type("type", (_object_type("JSONPatch"),))}


class Environment:
    """The names and types that a policy's CEL expressions can use.

    ``names`` has the top-level names. Each of the policy's own variables is added to ``variables`` once it is checked. The argument
    ``types`` gives the schema types of ``object`` and ``params``, where they are known. ``has_params`` and ``has_variables`` say whether
    the names ``params`` and ``variables`` are in scope.
    """

    def __init__(self, has_params: bool, *, has_variables: bool, types: Mapping[str, DeclType] = {}) -> None:
        from kubesim.api.crd.declared import nested_object_fields

        self.variables: dict[str, Type] = {}
        # The fields of every object type nested in ``types``, by type name.
        self._objects = {name: fields for type_ in types.values() for name, fields in nested_object_fields(type_).items()}
        self.names: dict[str, Type] = {
            "object": DYN, "oldObject": DYN, "request": _object_type("kubernetes.AdmissionRequest"),
            "namespaceObject": _object_type("kubernetes.Namespace"), "authorizer": AUTHORIZER,
        }  # fmt: skip
        if has_params:
            self.names["params"] = DYN
        if has_variables:
            self.names["variables"] = VARIABLES
        self.names |= {name: type_.type for name, type_ in types.items()}

    def field_of(self, owner: Type, name: str) -> Type | None:
        """Return the type of the field ``name`` of an object type. Objects that a mutation constructs have untyped fields."""
        if owner == VARIABLES:
            return self.variables.get(name)
        type_name = owner.of
        if type_name in self._objects:
            declared = self._objects[type_name].get(name)
            return declared.type if declared is not None else None
        return DYN if type_name.partition(".")[0] == APPLY_CONFIGURATION_TYPE.of else FIELDS.get(type_name, {}).get(name)

    def check(self, source: str, names: Mapping[str, Type] | None = None) -> Type:
        """Return the type of an expression, or raise CompileError. ``names``, if given, replaces the top-level names in scope."""
        from kubesim.api.cel.checker import check

        return check(source, self.names if names is None else names, self.field_of).type

    def declare_variable(self, name: str, source: str) -> None:
        """Declare a policy variable with the type of its expression. If that does not compile, use dyn and raise CompileError."""
        self.variables[name] = DYN  # remains if the next line raises
        self.variables[name] = _variable_type(self.check(source))

    def errors(self, source: str, path: str, allowed_types: Sequence[Type], names: Mapping[str, Type] | None = None) -> list[FieldError]:
        """Validate an expression whose result must have one of the given types."""
        try:
            result_type = self.check(source, names)
        except CompileError as error:
            return [_compile_error(source, path, error)]
        if result_type in allowed_types:
            return []
        expected = _type_name(allowed_types[0]) if len(allowed_types) == 1 else f"one of [{' '.join(map(_type_name, allowed_types))}]"
        return [field.invalid(path, source, f"must evaluate to {expected} but got {_type_name(result_type)}")]


def _compile_error(source: str, path: str, error: CompileError) -> FieldError:
    return field.invalid(path, source, f"compilation failed: {error}")


def _type_name(type_: Type) -> str:
    return "null_type" if type_ == NULL else str(type_)


def _variable_type(type_: Type) -> Type:
    """Return the type of a variable in later expressions. Object types become dyn."""
    if type_.name in ("list", "map"):
        return type_._replace(parameters=tuple(map(_variable_type, type_.parameters)))
    return type_ if type_ in SCALARS or type_ in (STRING, BYTES, NULL) else DYN


def variable_errors(variable: Object, environment: Environment, path: str) -> list[FieldError]:
    """Validate a policy variable, and add it to ``environment`` so that later expressions can use it."""
    name, text = variable.get("name", ""), variable.get("expression") or ""
    errs: list[FieldError] = []
    if not name.strip():
        errs.append(field.required(f"{path}.name", "name is not specified"))
    elif not _is_identifier(name) or name in RESERVED or name in ("true", "false", "null", "in"):
        errs.append(field.invalid(f"{path}.name", name, "name is not a valid CEL identifier"))
    if not text.strip():
        return [*errs, field.required(f"{path}.expression", _UNSPECIFIED)]
    try:
        environment.declare_variable(name, text)
    except CompileError as error:
        errs.append(_compile_error(text, f"{path}.expression", error))
    return errs


def validation_errors(validation: Object, environment: Environment, path: str) -> list[FieldError]:
    """Validate an entry of ``spec.validations``: its expression and its failure message."""
    text, message_text, message = (validation.get(name) or "" for name in ("expression", "messageExpression", "message"))
    if text.strip():
        errs = environment.errors(text, f"{path}.expression", (BOOL,))
    else:
        errs = [field.required(f"{path}.expression", _UNSPECIFIED)]
    if message_text and not message_text.strip():
        errs.append(field.invalid(f"{path}.messageExpression", message_text, "must be non-empty if specified"))
    elif message_text:
        names = without_keys(environment.names, "authorizer")
        errs += environment.errors(message_text, f"{path}.messageExpression", (STRING,), names)
    if message and not message.strip():
        errs.append(field.invalid(f"{path}.message", message, "message must be non-empty if specified"))
    elif "\n" in message.strip() or "\r" in message.strip():
        errs.append(field.invalid(f"{path}.message", message, "message must not contain line breaks"))
    return errs + enum_field_errors(validation, path, "reason", REASONS)


def annotation_errors(annotation: Object, policy: str, environment: Environment, path: str) -> list[FieldError]:
    """Validate an audit annotation. Its key is prefixed with the policy name."""
    errs = syntax_errors(f"{policy}/{annotation.get('key', '')}", f"{path}.key", names.check_qualified_name)
    text = annotation.get("valueExpression") or ""
    if not text.strip():
        errs.append(field.required(f"{path}.valueExpression", "valueExpression is not specified"))
    elif len(text.strip()) > VALUE_SIZE_MAX:
        errs.append(field.required(f"{path}.valueExpression", f"must not exceed {VALUE_SIZE_MAX} bytes in length"))
    else:
        errs += environment.errors(text, f"{path}.valueExpression", (STRING, NULL))
    return errs


def mutation_errors(expression: str, environment: Environment, path: str, result: Type) -> list[FieldError]:
    """Validate a mutation's expression, which may construct Object and JSONPatch values and must have the type ``result``."""
    text = expression.strip()
    return environment.errors(text, path, (result,), environment.names | CONSTRUCTIBLE_TYPES) if text else [field.required(path)]


def condition_errors(conditions: Sequence[Object], path: str, *, has_params: bool) -> list[FieldError]:
    """Validate the match conditions of a policy or webhook. They run first, so they cannot use ``variables``."""
    environment = Environment(has_params, has_variables=False)
    errs = too_many_errors(conditions, path, CONDITIONS_MAX)
    seen: set[str] = set()
    for condition, at in items_with_paths(conditions, path):
        text = (condition.get("expression") or "").strip()
        name = condition.get("name", "")
        errs += environment.errors(text, f"{at}.expression", (BOOL,)) if text else [field.required(f"{at}.expression")]
        errs += required_syntax_errors(name, f"{at}.name", names.check_qualified_name)
        if name:
            errs += duplicate_errors(name, f"{at}.name", seen)
    return errs
