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
_HISTORY = re.compile(r"^status\b|metadata\.(?:annotations|labels)\.")  # where a controller may record what has happened


def without_renamed(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Leave out the numbers of objects that differ, unless their kind has lost an object, or the child is there twice."""
    missing_by_kind: Counter[str] = Counter()
    for each in differences:
        missing_by_kind[each.kind] += each.missing_count

    def is_wrong(difference: Difference) -> bool:
        return missing_by_kind[difference.kind] > 0 if difference.missing_count > 0 else difference.name == comparison.child_name

    return [each for each in differences if each.fields or is_wrong(each)]


def is_trace_of_repair(difference: Difference, change: FieldChange, comparison: Comparison) -> bool:
    """Whether a field may differ after a correct repair. Any may if no child was deleted."""
    if change.path == OBJECT_COUNT:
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
    if isinstance(expected[0], CopyOf) or (_mentions(expected, ADDRESS) and not _mentions(found, ADDRESS)):
        return True
    is_history = len(expected) == 1 and expected[0] in found  # a list that has the new child as well
    return _mentions(found, DELETED_NAME, DELETED_UID) and not _mentions(expected, DELETED_NAME, DELETED_UID) and not is_history


def _mentions(values: Values, *placeholders: str) -> bool:
    return any(isinstance(value, str) and each in value for value in values for each in placeholders)


def _is_made_wrongly(change: FieldChange, first_child: Object, state: State) -> bool:
    """Whether the new child lacks its owner, a value from that owner's spec, or a change that the first child got after its creation.

    Other fields may rightly differ, as when a new member joins the database that the first one has founded.
    """
    path, expected, found = change
    if not expected or _HISTORY.search(path):
        return False
    if path.startswith("metadata."):
        return not found
    if _is_as_first_created(change, first_child, state):
        return True
    # A value that needs escaping, such as a script or a whole file, matches nothing here, and so gives only a warning.
    expected_text = as_literals(expected).strip("'")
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
