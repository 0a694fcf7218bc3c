"""Validation shared by ResourceClaims, DeviceClasses and ResourceSlices: names, selectors, configurations, tolerations.

Upstream: pkg/apis/resource/validation/validation.go, dynamic-resource-allocation/cel/compile.go.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any

from kubesim.api import field, names
from kubesim.api.cel.checker import check
from kubesim.api.cel.errors import CompileError
from kubesim.api.cel.types import BOOL, DYN, STRING, Type, parse_type
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, driver_name_errors, text_errors
from kubesim.types import Object

Judge = Callable[[Any, str], list[FieldError]]
LIST_MAX, ID_SIZE_MAX, TEXT_SIZE_MAX = 32, 32, 10 * 1024
EFFECTS = ("NoExecute", "NoSchedule", "None")
_DEVICE = Type("object", (), "device")
_PARTS = parse_type("map(string,map(string,dyn))")
_FIELDS = {"driver": STRING, "attributes": _PARTS, "capacity": _PARTS, "allowMultipleAllocations": BOOL}
_IDENTIFIER = "[A-Za-z_][A-Za-z0-9_]*"
_IDENTIFIER_WRONG = (
    "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' "
    f"(e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '{_IDENTIFIER}')"
)


def each_errors(items: Sequence[Any], path: str, judge: Judge, size_max: int = LIST_MAX) -> list[FieldError]:
    """Validate each item of a list. If the list is too long, report only that."""
    if len(items) > size_max:
        return [field.too_many(path, len(items), size_max)]
    return [error for index, item in enumerate(items) for error in judge(item, f"{path}[{index}]")]


def repetition_errors(keys: Sequence[str], path: str) -> list[FieldError]:
    """Keys that come twice."""
    return [field.duplicate(f"{path}[{index}]", key) for index, key in enumerate(keys) if key in keys[:index]]


def selector_errors(selector: Object, path: str) -> list[FieldError]:
    """Validate a device selector, which must be a boolean CEL expression."""
    if selector.get("cel") is None:
        return [field.required(f"{path}.cel")]
    text, at = selector["cel"].get("expression", ""), f"{path}.cel.expression"
    if len(text) > TEXT_SIZE_MAX:
        return [field.too_long(at, TEXT_SIZE_MAX)]
    try:
        found = check(text, {"device": _DEVICE}, lambda of, name: _FIELDS.get(name) if of == _DEVICE else None, has_bind=True).type
    except CompileError as error:
        return [field.invalid(at, text, f"compilation failed: {error}")]
    return [] if found in (BOOL, DYN) else [field.invalid(at, text, f"must evaluate to bool or the unknown type, not {found}")]


def configuration_errors(configuration: Object, path: str) -> list[FieldError]:
    """Validate an opaque device configuration."""
    opaque, at = configuration.get("opaque"), f"{path}.opaque"
    if opaque is None:
        return [field.required(at)]
    parameters = opaque.get("parameters")
    wrong = driver_name_errors(opaque.get("driver", ""), f"{at}.driver")
    if parameters is None:
        wrong.append(field.required(f"{at}.parameters"))
    elif not isinstance(parameters, dict):
        wrong.append(field.invalid(f"{at}.parameters", "<value omitted>", "must be a valid JSON object"))
    return wrong


def toleration_errors(toleration: Object, path: str) -> list[FieldError]:
    """Validate a device toleration."""
    key, operator, value = (toleration.get(name) or "" for name in ("key", "operator", "value"))
    wrong = text_errors(key, f"{path}.key", names.check_qualified_name) if key else []
    if operator == "Exists" and value:
        wrong.append(field.invalid(f"{path}.value", value, "must be empty for operator `Exists`"))
    if operator == "Equal":
        wrong += text_errors(value, f"{path}.value", names.check_label_value)
    wrong += choice_errors(operator, f"{path}.operator", ("Equal", "Exists"), is_required=True)
    return wrong + choice_errors(toleration.get("effect"), f"{path}.effect", EFFECTS)


def qualified_name_errors(name: str, path: str) -> list[FieldError]:
    """The name of an attribute or a capacity, with or without a domain."""
    domain, slash, last = name.rpartition("/")
    if not slash:
        return _identifier_errors(name, path)
    if "/" in domain:  # upstream lets these pass
        return []
    wrong = driver_name_errors(domain, path) if domain else [field.invalid(path, "", "the domain must not be empty")]
    return wrong + (_identifier_errors(last, path) if last else [field.invalid(path, "", "the name must not be empty")])


def full_name_errors(name: str, path: str) -> list[FieldError]:
    """The name of an attribute that must have its domain."""
    wrong = qualified_name_errors(name, path)
    if "/" not in name:
        wrong.append(field.invalid(path, name, "a fully qualified name must be a domain and a name separated by a slash"))
    return wrong


def _identifier_errors(text: str, path: str) -> list[FieldError]:
    wrong = [field.too_long(path, ID_SIZE_MAX)] if len(text) > ID_SIZE_MAX else []
    return wrong if re.fullmatch(_IDENTIFIER, text) else [*wrong, field.invalid(path, text, _IDENTIFIER_WRONG)]
