"""How the objects of two ``explore`` runs differ, and how a report prints that. No verdict depends on the printed form."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from posixpath import commonprefix
from typing import Any, NamedTuple, Self

from kubesim.api import meta
from kubesim.api.secret_values import has_values, is_secret, redacted
from kubesim.types import Object

Values = tuple[Any, ...]  # none for an absent field; several for a list of plain values, or for several objects of one name
PrintedChange = tuple[str, str | None, str | None]
OBJECT_COUNT = ""  # stands for the path of a field where the number of objects differs
FIELDS_SHOWN_MAX = 8
VALUE_CHARS_MAX = 76
CONTEXT_CHARS = 24  # how much of a long value is shown before the first character that differs


@dataclass(frozen=True, repr=False)
class Placeholder:
    """Stands for a value of which only a property is compared, as in "<any value>"."""

    text: str

    def __repr__(self) -> str:
        return self.text


class CopyOf(Placeholder):
    """Stands for the expected value of a field that has to contain another field's generated value."""


class FieldChange(NamedTuple):
    """A field that differs. Its strings are normalized: they have placeholders for generated names, uids, times and addresses."""

    path: str
    expected: Values
    found: Values


class Difference(NamedTuple):
    """The objects of one name that differ between two runs. A ``*`` in ``name`` stands for a generated part.

    Attributes:
        name: Kind, namespace and name.
        expected: The objects of the run without faults.
        found: Those of the run with faults.
        fields: The fields that differ. It is empty if the number of objects differs.
    """

    name: str
    expected: list[Object]
    found: list[Object]
    fields: list[FieldChange]

    @property
    def kind(self) -> str:
        """The kind of the objects."""
        return (self.expected or self.found)[0]["kind"]

    @property
    def paths(self) -> set[str]:
        """The paths of the fields that differ, or else ``OBJECT_COUNT``."""
        return {path for path, _, _ in self.fields} or {OBJECT_COUNT}

    @property
    def missing_count(self) -> int:
        """How many fewer objects were found than expected; negative if there are more."""
        return len(self.expected) - len(self.found)

    def reversed(self) -> Self:
        """Return the difference with its sides swapped."""
        fields = [FieldChange(path, found, expected) for path, expected, found in self.fields]
        return self._replace(expected=self.found, found=self.expected, fields=fields)

    def printed(self) -> "PrintedDifference":
        """Return the difference as a report has it, without the values of a Secret."""
        is_of_secret = any(map(is_secret, (*self.expected, *self.found)))
        changes = list(map(_without_values, self.fields)) if is_of_secret else self.fields
        fields: list[Any] = [(path, _printed(expected), _printed(found)) for path, expected, found in changes]
        return PrintedDifference(self.name, list(map(redacted, self.expected)), list(map(redacted, self.found)), fields)

    def one_line(self) -> str:
        """Return its text on a single line."""
        return " ".join(str(self).split())

    def __str__(self) -> str:
        return str(self.printed())


class PrintedDifference(Difference):
    """An entry of ``Violation.differences``. Each of its ``fields`` is a path and two printed values; None for an absent one."""

    __slots__ = ()

    def printed(self) -> Self:
        """Return the difference itself."""
        return self

    def __str__(self) -> str:
        fields: list[Any] = self.fields
        if not fields:
            names = ", ".join(meta.name_of(obj) for obj in self.found[:5])
            return f"{self.name}: expected {len(self.expected)}, found {len(self.found)}" + (f" ({names})" if len(self.found) > 1 else "")
        lines = [_field_text(path, old or "nothing", new or "nothing") for path, old, new in _shown_fields(fields)]
        more = [f"  ... {len(fields) - len(lines)} more fields"] if len(fields) > len(lines) else []
        return "\n".join([f"{self.name}:", *lines, *more])


def only_where(differences: Sequence[Difference], is_wanted: Callable[[Difference, FieldChange], bool]) -> list[Difference]:
    """Keep the fields that are wanted, and the differences that still have one. A missing or extra object is the field ``OBJECT_COUNT``."""
    remaining = []
    for difference in differences:
        changes = difference.fields or [FieldChange(OBJECT_COUNT, (), ())]
        wanted = [change for change in changes if is_wanted(difference, FieldChange(*change))]  # a printed one is a plain tuple
        if wanted:
            remaining.append(difference._replace(fields=wanted) if difference.fields else difference)
    return remaining


def shared(differences: Sequence[Difference], others: Sequence[Difference]) -> list[Difference]:
    """Return what differs in the same objects and fields in ``others`` too."""
    other_places = _places(others)
    return only_where(differences, lambda difference, change: (difference.name, change.path) in other_places)


def beyond(differences: Sequence[Difference], others: Sequence[Difference]) -> list[Difference]:
    """Return the differences without the objects and fields that are in ``others``."""
    other_places = _places(others)
    return only_where(differences, lambda difference, change: (difference.name, change.path) not in other_places)


def _places(differences: Sequence[Difference]) -> set[tuple[str, str]]:
    """Return the name of the object and the path of each field that differs."""
    return {(each.name, path) for each in differences for path in each.paths}


def _without_values(change: FieldChange) -> FieldChange:
    """Return the change of a Secret's field with placeholders for its values. An empty one tells nothing, and stays."""

    def hidden(values: Values, text: str) -> Values:
        return tuple(Placeholder(text) if each and isinstance(each, str) else each for each in values)

    path, expected, found = change
    if not has_values(path):
        return change
    return FieldChange(path, hidden(expected, "<a secret value>"), hidden(found, "<another value>" if expected else "<a secret value>"))


def _printed(values: Values) -> str | None:
    return ", ".join(map(repr, values)) or None


def _shown_fields(fields: list[PrintedChange]) -> list[PrintedChange]:
    """Choose the fields to print. The later entries of a list give way, so that long ``args`` do not hide a wrong ``image``."""
    paths = [re.sub(r"\[\d+\]$", "", path) for path, _, _ in fields]
    later_entries = {index for index in range(1, len(paths)) if paths[index] == paths[index - 1]}
    by_priority = sorted(range(len(fields)), key=lambda index: index in later_entries)
    return [fields[index] for index in sorted(by_priority[:FIELDS_SHOWN_MAX])]


def _field_text(path: str, old: str, new: str) -> str:
    if len(path) + len(old) + len(new) <= VALUE_CHARS_MAX:
        return f"  {path}: expected {old}, found {new}"
    equal_chars = len(commonprefix([old, new]))
    start = max(equal_chars - CONTEXT_CHARS, 0) if max(len(old), len(new)) > VALUE_CHARS_MAX else 0
    return f"  {path}:\n    expected {_excerpt(old, start)}\n    found    {_excerpt(new, start)}"


def _excerpt(value: str, start: int) -> str:
    end = start + VALUE_CHARS_MAX
    return f"{'...' if start else ''}{value[start:end]}{'...' if end < len(value) else ''}"
