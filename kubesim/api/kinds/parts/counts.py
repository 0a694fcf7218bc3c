"""Helpers for fields that are either an integer or a percentage, such as maxSurge, maxUnavailable and minAvailable."""

from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.metadata import negative_value_errors

IntOrPercent = int | str


def scaled(value: IntOrPercent | None, total: int, *, round_up: bool) -> int:
    """Resolve an integer or a percentage of ``total`` (intstr.GetScaledValueFromIntOrPercent).

    Raises ValueError for a string that is not a percentage.
    """
    if value is None:
        return 0
    if isinstance(value, int):
        return value
    if not names.is_percent(value):
        raise ValueError(f"invalid value for IntOrString: {value!r}: expected a number or a percentage")
    share = int(value[:-1]) * total
    return -(-share // 100) if round_up else share // 100


def int_or_percent_errors(value: Any, path: str) -> list[FieldError]:
    """Validate that a value is a non-negative integer or a percentage."""
    if isinstance(value, str):
        return syntax_errors(value, path, names.check_percent)
    return negative_value_errors(value, path)


def over_100_percent_errors(value: Any, path: str) -> list[FieldError]:
    """Return an error if the value is a percentage above 100%."""
    if isinstance(value, str) and names.is_percent(value) and int(value[:-1]) > 100:
        return [field.invalid(path, value, "must not be greater than 100%")]
    return []


def is_zero(value: IntOrPercent | None) -> bool:
    """Return whether a value is None, 0 or "0%"."""
    return value is None or value == 0 or (isinstance(value, str) and names.is_percent(value) and int(value[:-1]) == 0)
