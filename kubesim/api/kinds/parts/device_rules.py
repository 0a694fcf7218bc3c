"""Validation shared by ResourceClaims, DeviceClasses and ResourceSlices: names, selectors, configurations, tolerations.

Upstream: pkg/apis/resource/validation/validation.go, dynamic-resource-allocation/cel/compile.go.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from kubesim.api import field, names
from kubesim.api.cel.errors import CompileError
from kubesim.api.cel.types import BOOL, DYN, STRING, Type, parse_type
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import Validator, driver_name_errors, each_item_errors, enum_errors, enum_field_errors, syntax_errors
from kubesim.types import Object

LIST_MAX = 32  # the default limit on the number of items in a list
ID_SIZE_MAX = 32  # the length of an attribute or capacity name, without its domain
TEXT_SIZE_MAX = 10 * 1024  # the length of a selector's CEL expression
EFFECTS = ("NoExecute", "NoSchedule", "None")
_DEVICE = Type("object", of="device")  # the CEL type of the variable ``device`` in a selector
_MAP_BY_DOMAIN = parse_type("map(string,map(string,dyn))")
_DEVICE_FIELD_TYPES = {"driver": STRING, "attributes": _MAP_BY_DOMAIN, "capacity": _MAP_BY_DOMAIN, "allowMultipleAllocations": BOOL}
_IDENTIFIER = "[A-Za-z_][A-Za-z0-9_]*"
_IDENTIFIER_MESSAGE = (
    "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' "
    f"(e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '{_IDENTIFIER}')"
)


def list_item_errors(items: Sequence[Any], path: str, validate_item: Validator, size_max: int = LIST_MAX) -> list[FieldError]:
    """Validate each item of a list. If the list is too long, report only that."""
    if len(items) > size_max:
        return [field.too_many(path, len(items), size_max)]
    return each_item_errors(items, path, validate_item)


def selector_errors(selector: Object, path: str) -> list[FieldError]:
    """Validate a device selector, which must be a boolean CEL expression."""
    if selector.get("cel") is None:
        return [field.required(f"{path}.cel")]
    text = selector["cel"].get("expression", "")
    at = f"{path}.cel.expression"
    if len(text) > TEXT_SIZE_MAX:
        return [field.too_long(at, TEXT_SIZE_MAX)]
    return list(_expression_errors(text, at))


@lru_cache(maxsize=256)  # each claim of a template has the same expressions
def _expression_errors(text: str, at: str) -> Sequence[FieldError]:
    from kubesim.api.cel.checker import check

    def field_type(owner: Type, name: str) -> Type | None:
        return _DEVICE_FIELD_TYPES.get(name) if owner == _DEVICE else None

    try:
        result_type = check(text, {"device": _DEVICE}, field_type, is_device_selector=True).type
    except CompileError as error:
        return [field.invalid(at, text, f"compilation failed: {error}")]
    return [] if result_type in (BOOL, DYN) else [field.invalid(at, text, f"must evaluate to bool or the unknown type, not {result_type}")]


def configuration_errors(configuration: Object, path: str) -> list[FieldError]:
    """Validate an opaque device configuration."""
    opaque = configuration.get("opaque")
    at = f"{path}.opaque"
    if opaque is None:
        return [field.required(at)]
    parameters = opaque.get("parameters")
    errs = driver_name_errors(opaque.get("driver", ""), f"{at}.driver")
    if parameters is None:
        errs.append(field.required(f"{at}.parameters"))
    elif not isinstance(parameters, dict):
        errs.append(field.invalid(f"{at}.parameters", "<value omitted>", "must be a valid JSON object"))
    return errs


def toleration_errors(toleration: Object, path: str) -> list[FieldError]:
    """Validate a device toleration."""
    key, operator, value = (toleration.get(name) or "" for name in ("key", "operator", "value"))
    errs = syntax_errors(key, f"{path}.key", names.check_qualified_name) if key else []
    if operator == "Exists" and value:
        errs.append(field.invalid(f"{path}.value", value, "must be empty for operator `Exists`"))
    if operator == "Equal":
        errs += syntax_errors(value, f"{path}.value", names.check_label_value)
    errs += enum_errors(operator, f"{path}.operator", ("Equal", "Exists"), is_required=True)
    return errs + enum_field_errors(toleration, path, "effect", EFFECTS)


def pool_name_errors(name: str | None, path: str) -> list[FieldError]:
    """Validate the name of a pool: DNS subdomains with slashes between them."""
    if not name:
        return [field.required(path)]
    return [error for segment in name.split("/") for error in syntax_errors(segment, path, names.check_dns_subdomain)]


def qualified_name_errors(name: str, path: str) -> list[FieldError]:
    """Validate the name of a device attribute or capacity, with or without a domain."""
    domain, slash, last = name.rpartition("/")
    if not slash:
        return _identifier_errors(name, path)
    if "/" in domain:  # upstream does not check a name with several slashes
        return []
    errs = driver_name_errors(domain, path) if domain else [field.invalid(path, "", "the domain must not be empty")]
    return errs + (_identifier_errors(last, path) if last else [field.invalid(path, "", "the name must not be empty")])


def fully_qualified_name_errors(name: str, path: str) -> list[FieldError]:
    """Validate the name of a device attribute that must include a domain."""
    errs = qualified_name_errors(name, path)
    if "/" not in name:
        errs.append(field.invalid(path, name, "a fully qualified name must be a domain and a name separated by a slash"))
    return errs


def _identifier_errors(text: str, path: str) -> list[FieldError]:
    errs = [field.too_long(path, ID_SIZE_MAX)] if len(text) > ID_SIZE_MAX else []
    return errs if re.fullmatch(_IDENTIFIER, text) else [*errs, field.invalid(path, text, _IDENTIFIER_MESSAGE)]
