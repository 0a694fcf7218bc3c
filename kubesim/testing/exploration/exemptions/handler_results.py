"""The rule of ``table.py`` for the status that kopf has stored for a handler whose calls rightly differ between two runs.

kopf stores what a handler returns in ``status.<handler>``. Which handlers it calls depends on timing: a resume handler runs only after a
restart, and an edit that comes before the end of the creation calls no update handler.
"""

from typing import NamedTuple

from kubesim.api import meta
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.handler_log import Call
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import Difference, FieldChange, Values
from kubesim.types import Object


class _FieldInRun(NamedTuple):
    """What one of the two runs shows of a field that differs."""

    values: Values
    calls: set[Call]  # all calls of handlers for the field's object
    writer: str | None  # the handler that has last set the field with ``patch.status``


def is_optional_result(difference: Difference, change: FieldChange, comparison: Comparison) -> bool:
    """Whether a field only shows which handlers kopf has called. The result of one that had the same calls in both runs is compared."""
    if not difference.fields or comparison.found.trace.kopf.known_failure:  # a bug of kopf must not pass for timing
        return False
    expected = _field_in(comparison.expected, difference.expected[0], change.path, change.expected)
    found = _field_in(comparison.found, difference.found[0], change.path, change.found)
    optional_handlers = {each.handler for each in expected.calls ^ found.calls}
    if not optional_handlers:
        return False
    return _is_stored_by_kopf(change, optional_handlers) or _is_set_only_in(expected, found) or _is_set_only_in(found, expected)


def _field_in(state: State, obj: Object, path: str, values: Values) -> _FieldInRun:
    return _FieldInRun(values, state.handlers.calls_for(obj), state.handlers.writers.get((meta.key_of(obj), path)))


def _is_set_only_in(one: _FieldInRun, other: _FieldInRun) -> bool:
    """Whether a handler that only ``one`` has called has set the field. Only an update handler may overwrite the value of ``other``."""
    if any(each.handler == one.writer for each in other.calls):
        return False
    causes = {each.cause for each in one.calls if each.handler == one.writer}
    return bool(causes) and (not other.values or causes == {"Updating"})


def _is_stored_by_kopf(change: FieldChange, handlers: set[str]) -> bool:
    """Whether a field is the result of one of these handlers, or a record of progress, which kopf leaves behind for an undone edit."""
    path, expected, found = change
    if path.startswith("metadata.annotations."):  # a record of progress may have any key, so it is recognized by its JSON
        text = " ".join(map(str, (*expected, *found)))
        return '"started":' in text and '"retries":' in text
    return any(f"{path}.".startswith((f"status.{name}.", f"status.{name}[")) for name in (*handlers, "kopf.progress"))
