"""Formatting of names, ages, labels and selectors for the printer columns of ``kubectl get``.

Upstream: pkg/printers/internalversion/printers.go.
"""

from kubesim.kernel.time import parse_time
from kubesim.types import Object

NONE = "<none>"
UNKNOWN = "<unknown>"


def name_cell(obj: Object, now_ns: int) -> str:
    name: str = obj["metadata"].get("name", "")
    return name


def age_cell(obj: Object, now_ns: int) -> str:
    """Return the time since the object's creation, formatted as in ``kubectl get``."""
    return age_text(obj["metadata"].get("creationTimestamp"), now_ns)


def age_text(time: str | None, now_ns: int, missing: str = UNKNOWN) -> str:
    """Format the time since a timestamp, or return ``missing`` if there is none."""
    return human_duration((now_ns - parse_time(time)) // 1_000_000_000) if time else missing


def human_duration(seconds: int) -> str:
    """Format a duration as ``kubectl`` does: in at most two units, coarser for longer ones (apimachinery/pkg/util/duration)."""
    if seconds < -1:
        return "<invalid>"
    if seconds < 0:
        return "0s"
    minutes = seconds // 60
    hours = seconds // 3600
    days = seconds // 86400
    years = seconds // 86400 // 365
    if seconds < 120:
        return f"{seconds}s"
    if minutes < 10:
        return _format_two_units(minutes, "m", seconds % 60, "s")
    if minutes < 180:
        return f"{minutes}m"
    if hours < 8:
        return _format_two_units(hours, "h", minutes % 60, "m")
    if hours < 48:
        return f"{hours}h"
    if hours < 192:
        return _format_two_units(days, "d", hours % 24, "h")
    if days < 730:
        return f"{days}d"
    return _format_two_units(years, "y", days % 365, "d") if years < 8 else f"{years}y"


def _format_two_units(large: int, large_unit: str, small: int, small_unit: str) -> str:
    return f"{large}{large_unit}{small}{small_unit}" if small else f"{large}{large_unit}"


def labels_text(labels: Object | None) -> str:
    """Format a map as ``a=b,c=d``, sorted by key, or as ``<none>`` if it is empty."""
    return ",".join(f"{key}={value}" for key, value in sorted((labels or {}).items())) or NONE


def selector_text(selector: Object | None) -> str:
    """Format a LabelSelector as ``kubectl`` does, or as ``<none>`` if it is empty."""
    from kubesim.api import selectors

    if not selector:
        return NONE
    try:
        return str(selectors.from_object(selector)) or NONE
    except ValueError:
        return "<error>"
