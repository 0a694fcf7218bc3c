"""Strict field validation of manifests and nodes files, with messages that help to fix the file."""

from difflib import get_close_matches

from kubesim.api import schema
from kubesim.api.documents import tokens
from kubesim.api.problems import Problem
from kubesim.workload.manifests import Item, shown


def field_problems(item: Item, definition: str) -> list[Problem]:
    """Return the unknown and mistyped fields of an object whose schema is ``definition``."""
    return [item.problem(found.path, _message(found, definition)) for found in schema.check(item.object, definition)]


def _message(found: schema.Problem, definition: str) -> str:
    if found.kind == "unknown":
        return f"unknown field, its value is {shown(found.value)}; {_suggestion(definition, found.path)}"
    expects_string = found.at.code == "s"
    hint = "; put the value in quotes" if expects_string and isinstance(found.value, int | float) else ""
    return f"Invalid value: {shown(found.value)}: expected {found.expected}{hint}"


def _suggestion(root: str, path: str) -> str:
    """Return a hint for the unknown field at ``path``: a valid field with a similar name, or else all valid fields."""
    *parents, name = tokens(path) or [""]
    parent = schema.field_at(root, tuple(part for part in parents if not part.isdigit())) if parents else None
    parent_type = root
    if parent:
        parent_type = parent.ref or (parent.item.ref if parent.item else "")  # for a list or map, the type of its items
    definition = schema.definition(parent_type)
    known = list(definition.fields) if definition else []
    close = get_close_matches(name, known, 1, 0.6)
    return f'expected for example "{close[0]}"' if close else f"expected one of {', '.join(known)}"
