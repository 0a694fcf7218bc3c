"""The expressions of admission policies and match conditions, compiled and type-checked when their object is created.

The object has the type ``dyn`` unless the caller gives one. The request, the namespace and the policy's variables are typed.

Upstream: pkg/apis/admissionregistration/validation/validation.go, apiserver/pkg/admission/plugin/cel (compile.go, composition.go) and
apiserver/pkg/cel/mutation.
"""

import re
from collections.abc import Mapping, Sequence

from kubesim.api import field, names
from kubesim.api.cel.checker import check
from kubesim.api.cel.errors import CompileError
from kubesim.api.cel.lexer import RESERVED
from kubesim.api.cel.types import BOOL, BYTES, DYN, NULL, SCALARS, STRING, Declared, Type, list_of, parse_type
from kubesim.api.crd.declared import objects_of
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, required_text_errors, text_errors
from kubesim.types import Object

_FIELDS = {  # fields of the types available to every expression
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


def _typed(text: str) -> Type:
    return Type("object", (), text) if text in _FIELDS else parse_type(text)


def _read(text: str) -> dict[str, Type]:
    return {name: _typed(type_) for name, _, type_ in (each.partition(" ") for each in text.split(", "))}


FIELDS: Mapping[str, Mapping[str, Type]] = {name: _read(text) for name, text in _FIELDS.items()}
VARIABLES = Type("object", (), "kubernetes.variables")
AUTHORIZER = Type("kubernetes.authorization.Authorizer")
REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge")
CONDITIONS_MAX, VALUE_SIZE_MAX = 64, 5 * 1024
_UNSPECIFIED = "expression is not specified"
_is_identifier = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*\Z").match
APPLIED, PATCHES = Type("object", (), "Object"), list_of(Type("object", (), "JSONPatch"))  # what mutations evaluate to
MADE = {"Object": Type("type", (APPLIED,)), "JSONPatch": Type("type", PATCHES.parameters)}


class Environment:
    """The CEL type environment of a policy. Each variable is added to ``variables`` once it is checked.

    ``types`` are those of ``object`` and ``params``, where they are known.
    """

    def __init__(self, has_params: bool, *, has_variables: bool, types: Mapping[str, Declared] = {}) -> None:
        self.variables: dict[str, Type] = {}
        self._objects = {name: fields for type_ in types.values() for name, fields in objects_of(type_).items()}
        self.names: dict[str, Type] = {
            "object": DYN, "oldObject": DYN, "request": Type("object", (), "kubernetes.AdmissionRequest"),
            "namespaceObject": Type("object", (), "kubernetes.Namespace"), "authorizer": AUTHORIZER,
        }  # fmt: skip
        if has_params:
            self.names["params"] = DYN
        if has_variables:
            self.names["variables"] = VARIABLES
        self.names |= {name: type_.type for name, type_ in types.items()}

    def field_of(self, of: Type, name: str) -> Type | None:
        """The type of an object's field. Objects that a mutation constructs have untyped fields."""
        if of == VARIABLES:
            return self.variables.get(name)
        if of.of in self._objects:
            found = self._objects[of.of].get(name)
            return found.type if found is not None else None
        return DYN if of.of.partition(".")[0] == APPLIED.of else FIELDS.get(of.of, {}).get(name)

    def check(self, source: str, names: Mapping[str, Type] | None = None) -> Type:
        """The type of an expression. Raises CompileError."""
        return check(source, self.names if names is None else names, self.field_of).type

    def learn(self, name: str, source: str) -> None:
        """Declare a variable. If it does not compile, declare only its name and raise CompileError."""
        self.variables[name] = DYN
        self.variables[name] = _kept(self.check(source))

    def errors(self, source: str, path: str, wanted: Sequence[Type], names: Mapping[str, Type] | None = None) -> list[FieldError]:
        """Validate an expression whose result must have one of the given types."""
        try:
            found = self.check(source, names)
        except CompileError as error:
            return [_uncompiled(source, path, error)]
        if found in wanted:
            return []
        shown = _shown(wanted[0]) if len(wanted) == 1 else f"one of [{' '.join(map(_shown, wanted))}]"
        return [field.invalid(path, source, f"must evaluate to {shown} but got {_shown(found)}")]


def _uncompiled(source: str, path: str, error: CompileError) -> FieldError:
    return field.invalid(path, source, f"compilation failed: {error}")


def _shown(type_: Type) -> str:
    return "null_type" if type_ == NULL else str(type_)


def _kept(type_: Type) -> Type:
    """The type of a variable in later expressions. Object types become dyn."""
    if type_.name in ("list", "map"):
        return type_._replace(parameters=tuple(map(_kept, type_.parameters)))
    return type_ if type_ in SCALARS or type_ in (STRING, BYTES, NULL) else DYN


def variable_errors(variable: Object, environment: Environment, path: str) -> list[FieldError]:
    """Errors of a variable; the expressions after it can use it."""
    name, text = variable.get("name", ""), variable.get("expression") or ""
    wrong: list[FieldError] = []
    if not name.strip():
        wrong.append(field.required(f"{path}.name", "name is not specified"))
    elif not _is_identifier(name) or name in RESERVED or name in ("true", "false", "null", "in"):
        wrong.append(field.invalid(f"{path}.name", name, "name is not a valid CEL identifier"))
    if not text.strip():
        return [*wrong, field.required(f"{path}.expression", _UNSPECIFIED)]
    try:
        environment.learn(name, text)
    except CompileError as error:
        wrong.append(_uncompiled(text, f"{path}.expression", error))
    return wrong


def validation_errors(validation: Object, environment: Environment, path: str) -> list[FieldError]:
    """Validate an entry of ``spec.validations``: its expression and its failure message."""
    text, message_text, message = (validation.get(name) or "" for name in ("expression", "messageExpression", "message"))
    if text.strip():
        wrong = environment.errors(text, f"{path}.expression", (BOOL,))
    else:
        wrong = [field.required(f"{path}.expression", _UNSPECIFIED)]
    if message_text and not message_text.strip():
        wrong.append(field.invalid(f"{path}.messageExpression", message_text, "must be non-empty if specified"))
    elif message_text:
        names = {name: type_ for name, type_ in environment.names.items() if name != "authorizer"}
        wrong += environment.errors(message_text, f"{path}.messageExpression", (STRING,), names)
    if message and not message.strip():
        wrong.append(field.invalid(f"{path}.message", message, "message must be non-empty if specified"))
    elif "\n" in message.strip() or "\r" in message.strip():
        wrong.append(field.invalid(f"{path}.message", message, "message must not contain line breaks"))
    return wrong + choice_errors(validation.get("reason"), f"{path}.reason", REASONS)


def annotation_errors(annotation: Object, policy: str, environment: Environment, path: str) -> list[FieldError]:
    """Validate an audit annotation. Its key is prefixed with the policy name."""
    wrong = text_errors(f"{policy}/{annotation.get('key', '')}", f"{path}.key", names.check_qualified_name)
    text = annotation.get("valueExpression") or ""
    if not text.strip():
        wrong.append(field.required(f"{path}.valueExpression", "valueExpression is not specified"))
    elif len(text.strip()) > VALUE_SIZE_MAX:
        wrong.append(field.required(f"{path}.valueExpression", f"must not exceed {VALUE_SIZE_MAX} bytes in length"))
    else:
        wrong += environment.errors(text, f"{path}.valueExpression", (STRING, NULL))
    return wrong


def mutation_errors(expression: str, environment: Environment, path: str, result: Type) -> list[FieldError]:
    """Errors of a mutation's expression, which can make objects and patches."""
    text = expression.strip()
    return environment.errors(text, path, (result,), environment.names | MADE) if text else [field.required(path)]


def condition_errors(conditions: Sequence[Object], path: str, *, has_params: bool) -> list[FieldError]:
    """Validate the match conditions of a policy or webhook. They run first, so they cannot use ``variables``."""
    environment = Environment(has_params, has_variables=False)
    wrong = [field.too_many(path, len(conditions), CONDITIONS_MAX)] if len(conditions) > CONDITIONS_MAX else []
    seen: set[str] = set()
    for index, condition in enumerate(conditions):
        text, name, at = (condition.get("expression") or "").strip(), condition.get("name", ""), f"{path}[{index}]"
        wrong += environment.errors(text, f"{at}.expression", (BOOL,)) if text else [field.required(f"{at}.expression")]
        wrong += required_text_errors(name, f"{at}.name", names.check_qualified_name)
        if name and name in seen:
            wrong.append(field.duplicate(f"{at}.name", name))
        seen.add(name)
    return wrong
