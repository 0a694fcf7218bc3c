"""The rule of ``table.py`` for what kopf has stored of a handler that it rightly called in one run, and not or otherwise in another.

kopf stores what a handler returns in ``status.<handler>``. Which handlers it calls depends on timing: a resume handler runs only after a
restart, and an edit that comes before the end of the creation calls no update handler.
"""

from kubesim.api import meta
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.search.difference import Difference, FieldChange


def is_optional_result(difference: Difference, change: FieldChange, comparison: Comparison) -> bool:
    """Whether a field only shows which handlers kopf has called. The result of one that had the same calls in both runs is compared."""
    if not difference.fields or comparison.found.trace.kopf.known_failure:
        return False
    objects = difference.expected[0], difference.found[0]
    histories = comparison.expected.handlers, comparison.found.handlers
    calls = [history.calls_for(obj) for obj, history in zip(objects, histories)]
    handlers = {each.handler for each in calls[0] ^ calls[1]}

    def is_from_optional_handler(side: int) -> bool:
        """Whether a handler that only this side has called set the field with ``patch.status``. A resume handler may only add fields."""
        path, *values = change
        other = 1 - side
        handler = histories[side].writers.get((meta.key_of(objects[side]), path))
        if any(each.handler == handler for each in calls[other]):
            return False
        causes = {each.cause for each in calls[side] if each.handler == handler}
        return bool(causes) and (not values[other] or causes == {"Updating"})

    return bool(handlers) and (_is_stored_by_kopf(change, handlers) or is_from_optional_handler(0) or is_from_optional_handler(1))


def _is_stored_by_kopf(change: FieldChange, handlers: set[str]) -> bool:
    """Whether a field is the result of one of these handlers, or a record of progress, which kopf leaves behind for an undone edit."""
    path, expected, found = change
    if path.startswith("metadata.annotations."):
        return all(any(f'"{key}":' in str(value) for value in (*expected, *found)) for key in ("started", "retries"))
    return any(f"{path}.".startswith((f"status.{name}.", f"status.{name}[")) for name in (*handlers, "kopf.progress"))
