"""Small checks of one field, each giving a list of field errors."""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError

ID_WRONG = "must be between 0 and 2147483647, inclusive"
_INT32_MAX = 2**31 - 1
DRIVER_NAME_SIZE_MAX = 63
_PATH = "[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+"


def text_errors(value: str, path: str, check: Callable[[str], list[str]]) -> list[FieldError]:
    """Errors of a string by its syntax."""
    messages = check(value)
    return [field.invalid(path, value, message) for message in messages] if messages else []


def required_text_errors(value: str | None, path: str, check: Callable[[str], list[str]]) -> list[FieldError]:
    """Errors of a string that must be set."""
    return text_errors(value, path, check) if value else [field.required(path)]


def choice_errors(value: Any, path: str, supported: Sequence[str], *, is_required: bool = False) -> list[FieldError]:
    """A value outside an enumeration; a missing one is an error only if it is required."""
    if value is None or value == "":
        return [field.required(path)] if is_required else []
    return [] if value in supported else [field.not_supported(path, value, supported)]


def not_negative(values: Any, path: str, fields: Iterable[str]) -> list[FieldError]:
    """Numbers among the fields of a dict that are below zero."""
    wrong = []
    for name in fields:
        if (value := values.get(name)) is not None and value < 0:
            wrong.append(field.invalid(f"{path}.{name}", value, names.NOT_NEGATIVE))
    return wrong


def id_errors(value: int | None, path: str) -> list[FieldError]:
    """A user or group id out of range."""
    return [] if value is None or 0 <= value <= _INT32_MAX else [field.invalid(path, value, ID_WRONG)]


def port_errors(port: int | str | None, path: str) -> list[FieldError]:
    """A port that is neither a number in range nor a name."""
    if isinstance(port, str):
        return text_errors(port, path, names.check_port_name)
    return [field.invalid(path, port or 0, message) for message in names.check_port_number(port or 0)]


def no_way_up_errors(path_text: str, path: str) -> list[FieldError]:
    """A path must not contain ``..`` (validatePathNoBacksteps)."""
    return [field.invalid(path, path_text, "must not contain '..'")] if ".." in path_text.split("/") else []


def local_path_errors(path_text: str, path: str) -> list[FieldError]:
    """A path inside a volume must be relative and must not contain ``..``."""
    wrong = [field.invalid(path, path_text, "must be a relative path")] if path_text.startswith("/") else []
    return wrong + no_way_up_errors(path_text, path)


def inner_path_errors(path_text: str, path: str) -> list[FieldError]:
    """Validate the path of a projected file. Names that start with ``..`` are reserved for the kubelet."""
    wrong = local_path_errors(path_text, path)
    if path_text.startswith("..") and not path_text.startswith("../"):
        wrong.append(field.invalid(path, path_text, "must not start with '..'"))
    return wrong


def driver_name_errors(name: str, path: str) -> list[FieldError]:
    """A CSI driver's name: a subdomain of at most 63 characters, case aside."""
    if not name:
        return [field.required(path)]
    wrong = [field.too_long(path, DRIVER_NAME_SIZE_MAX)] if len(name) > DRIVER_NAME_SIZE_MAX else []
    return wrong + [field.invalid(path, name, message) for message in names.check_dns_subdomain(name.lower())]


def domain_path_errors(text: str, path: str) -> list[FieldError]:
    """A name such as ``acme.io/foo``."""
    if not text:
        return [field.required(path)]
    host, _, rest = text.partition("/")
    if not host or not rest:
        return [field.invalid(path, text, 'must be a domain-prefixed path (such as "acme.io/foo")')]
    wrong = [field.invalid(path, host, message) for message in names.check_dns_subdomain(host)]
    if not re.fullmatch(_PATH, rest):
        why = f"Invalid path (regex used for validation is '{_PATH}')"
        wrong.append(field.invalid(path, rest, why))
    return wrong
