"""The type conversion functions of the Common Expression Language (CEL), such as ``int()`` and ``string()``.

``@function(name)`` registers each under its CEL name. ``require_types`` raises CEL's "no such overload" error if its argument is false.

Upstream: cel-spec langdef.md.
"""

import re
from contextlib import suppress
from typing import Any

from kubesim.api import quantity as quantities
from kubesim.api.cel.errors import CelError
from kubesim.api.cel.network import Address, Network
from kubesim.api.cel.table import function, require_types
from kubesim.api.cel.values import (
    INT_MAX,
    INT_MIN,
    SECOND,
    TIME_NS_MAX,
    TIME_NS_MIN,
    UINT_MAX,
    Duration,
    Quantity,
    Timestamp,
    Type,
    UInt,
    check_overflow,
    is_number,
    type_of,
)
from kubesim.kernel.time import format_time, parse_go_duration, parse_time


@function("int")
def _int(value: Any) -> int:
    if isinstance(value, Timestamp):
        return value.ns // SECOND
    if isinstance(value, str):
        if not re.fullmatch(r"[+-]?\d+", value):
            raise CelError("type conversion error from 'string' to 'int'")
        value = int(value)
    require_types(is_number(value))
    if isinstance(value, float) and not INT_MIN <= value < INT_MAX:
        raise CelError("integer overflow")
    return int(check_overflow(int(value), like=0))  # checks the range of the type of ``like``, here a signed int


@function("uint")
def _uint(value: Any) -> UInt:
    if isinstance(value, str):
        if not value.isdigit():
            raise CelError("type conversion error from 'string' to 'uint'")
        value = int(value)
    require_types(is_number(value))
    if not 0 <= value <= UINT_MAX:
        raise CelError("unsigned integer overflow")
    return UInt(int(value))


@function("double")
def _double(value: Any) -> float:
    if isinstance(value, str):
        try:
            return float(value)
        except ValueError:
            raise CelError("type conversion error from 'string' to 'double'") from None
    require_types(is_number(value))
    return float(value)


@function("string")
def text_of(value: Any) -> str:
    """Convert a value to a string, as CEL's ``string()`` does."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return _float_text(value)
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, Timestamp):
        fraction = f".{value.ns % SECOND:09}".rstrip("0").rstrip(".")  # empty for whole seconds
        return format_time(value.ns).removesuffix("Z") + fraction + "Z"
    if isinstance(value, Duration):
        return f"{_float_text(value.ns / SECOND)}s"
    if isinstance(value, Address | Network | Type):
        return value.name if isinstance(value, Type) else str(value.value)
    require_types(isinstance(value, str | int | Quantity))
    return quantities.canonical(value.text) if isinstance(value, Quantity) else str(value)


def _float_text(value: float) -> str:
    """Format a float. A whole number below 1e21 is written in full, without a fraction or an exponent."""
    return str(int(value)) if value.is_integer() and abs(value) < 1e21 else repr(value)


@function("bytes")
def _bytes(value: Any) -> bytes:
    return value if isinstance(value, bytes) else value.encode()


@function("bool")
def _bool(value: Any) -> bool:
    if isinstance(value, str):
        require_types(value in ("true", "false", "t", "f", "1", "0", "TRUE", "FALSE", "True", "False"))
        return value.lower() in ("true", "t", "1")
    require_types(isinstance(value, bool))
    return bool(value)


@function("dyn")
def _dyn(value: Any) -> Any:
    return value


@function("type")
def _type(value: Any) -> Type:
    return Type(type_of(value))


@function("timestamp")
def _timestamp(value: Any) -> Timestamp:
    if isinstance(value, Timestamp):
        return value
    if type(value) not in (str, int):
        raise CelError("no such overload")
    try:
        ns = parse_time(value) if isinstance(value, str) else value * SECOND
    except ValueError as error:
        raise CelError("type conversion error from 'string' to 'google.protobuf.Timestamp'") from error
    if not TIME_NS_MIN <= ns <= TIME_NS_MAX:
        raise CelError("timestamp overflow")
    return Timestamp(ns)


@function("duration")
def _duration(value: Any) -> Duration:
    if isinstance(value, Duration):
        return value
    with suppress(ValueError):
        return Duration(value if isinstance(value, int) else parse_go_duration(value))
    raise CelError("type conversion error from 'string' to 'google.protobuf.Duration'")
