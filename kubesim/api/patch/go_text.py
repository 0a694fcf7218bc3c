"""Format JSON values as Go's ``%v`` does, for error messages that quote a patch or an object."""

from typing import Any


def go_text(value: Any) -> str:
    """Format a value as in ``map[a:1 b:[x y]]``: keys are sorted, strings are unquoted, and null is ``<nil>``."""
    if isinstance(value, dict):
        return "map[" + " ".join(f"{key}:{go_text(value[key])}" for key in sorted(value)) + "]"
    if isinstance(value, list):
        return "[" + " ".join(go_text(item) for item in value) + "]"
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    return _float_text(value) if isinstance(value, float) else str(value)


def _float_text(value: float) -> str:
    """Format a float with the fewest digits that identify it, using an exponent from 1e+06 upwards and below 0.0001."""
    digits = repr(value).partition("e")[0].replace(".", "").lstrip("-0").rstrip("0")
    places = max(len(digits) - 1, 0)
    text = f"{value:.{places}e}"
    exponent = int(text.partition("e")[2])
    return f"{value:.{max(places - exponent, 0)}f}" if -4 <= exponent < 6 else text
