"""The rules of ``table.py`` that tell a wrong repair of a deleted child from the traces that a correct one leaves."""

import re
from collections import Counter

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.normalizer import ADDRESS, ANY_ENTRY, DELETED_NAME, DELETED_UID, as_literals, path_matches
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import OBJECT_COUNT, CopyOf, Difference, FieldChange, Values
from kubesim.types import Object

_READINESS = re.compile(r"status\.(?:ready|conditions\[(?:Ready|Available)\]\.status)")
_RECORD_OF_EVENTS = re.compile(r"^status\b|metadata\.(?:annotations|labels)\.")  # where a controller may record what has happened


def without_renamed(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Leave out missing and extra objects, unless a kind has fewer objects than expected, or the deleted child is there twice."""
    missing_by_kind: Counter[str] = Counter()
    for each in differences:
        missing_by_kind[each.kind] += each.missing_count

    def has_wrong_count(difference: Difference) -> bool:
        if difference.missing_count > 0:  # an extra object of that kind may be this one under another name
            return missing_by_kind[difference.kind] > 0
        return difference.name == comparison.child_name

    return [each for each in differences if each.fields or has_wrong_count(each)]


def is_trace_of_repair(difference: Difference, change: FieldChange, comparison: Comparison) -> bool:
    """Whether a field may differ after a correct repair. If no child was deleted, as in a graceful restart, every field may."""
    if change.path == OBJECT_COUNT:  # ``without_renamed`` has decided that
        return False
    if comparison.first_child is None:
        return True
    is_made_wrongly = difference.name == comparison.child_name and _is_made_wrongly(change, comparison.first_child, comparison.found)
    return not is_made_wrongly and not _is_outdated(change)


def _is_outdated(change: FieldChange) -> bool:
    """Whether a field still has the name, uid, address or password of the deleted child, or still says that it is not ready."""
    path, expected, found = change
    if not expected or not found:
        return False
    if _READINESS.fullmatch(path):
        return "True" in as_literals(expected)
    is_stale_copy = isinstance(expected[0], CopyOf)
    # Only the address of an existing Pod or Service gets the placeholder.
    is_stale_address = _mentions(expected, ADDRESS) and not _mentions(found, ADDRESS)
    names_deleted_object = _mentions(found, DELETED_NAME, DELETED_UID) and not _mentions(expected, DELETED_NAME, DELETED_UID)
    lists_new_child_too = len(expected) == 1 and expected[0] in found
    return is_stale_copy or is_stale_address or (names_deleted_object and not lists_new_child_too)


def _mentions(values: Values, *placeholders: str) -> bool:
    return any(isinstance(value, str) and each in value for value in values for each in placeholders)


def _is_made_wrongly(change: FieldChange, first_child: Object, state: State) -> bool:
    """Whether the new child lacks its owner, a value from that owner's spec, or a change that the first child got after its creation.

    Other fields may rightly differ, as when a new member joins the database that the first one has founded.
    """
    path, expected, found = change
    if not expected or _RECORD_OF_EVENTS.search(path):
        return False
    if path.startswith("metadata."):  # such as the owner reference
        return not found
    if _is_as_first_created(change, first_child, state):
        return True
    # A value that needs escaping, such as a script or a whole file, matches nothing here, and so gives only a warning.
    expected_text = as_literals(expected).strip("'")
    # A number may equal one of the spec by chance.
    may_be_count = expected_text.isdecimal() and bool(found) and path != "spec.replicas"
    owner = state.objects_by_uid.get((meta.controller_of(first_child) or {}).get("uid", ""), {})
    return not may_be_count and any(expected_text == str(value) for _, value in flatten(owner.get("spec")))


def _is_as_first_created(change: FieldChange, first_child: Object, state: State) -> bool:
    """Whether a field of the new child is as the first child had it at its creation, so that it lacks a later change."""
    first_values = [value for path, value in state.ignore.fields(first_child) if path_matches(change.path, path)]
    if not change.found:
        return not first_values
    # An entry with a generated name cannot be paired with one entry of the first child.
    return ANY_ENTRY not in change.path and change.found == tuple(first_values[-1:])
