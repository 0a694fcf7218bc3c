"""``Reading`` says how a table of jobs was read: the column of each field, its unit, and whether that unit was assumed.

No reader can know the unit of a bare number, so every replay shows this beside the totals, for the user to check.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple, Self

NO_COLUMN = "none"
EITHER = " or "  # between the columns of a field, if some rows took it from one and some from another


class FieldReading(NamedTuple):
    """How one field of a trace was read.

    Attributes:
        field: Its name, as ``columns`` takes it.
        column: The header that it was read from, or else how it was derived.
        unit: That of a number without a suffix; empty for a field without units, such as the name.
        is_assumed: Whether the unit is a default that neither the table, its format nor an option has stated.
    """

    field: str
    column: str
    unit: str = ""
    is_assumed: bool = False

    @property
    def unit_text(self) -> str:
        """The unit, with a remark if it is assumed."""
        return f"{self.unit} (assumed)" if self.is_assumed else self.unit


def combined(earlier: FieldReading, later: FieldReading) -> FieldReading:
    """Return how a field was read in two pieces of a table. Only one of them may have bare numbers, or use a certain column."""
    if NO_COLUMN in (earlier.column, later.column):
        return later if earlier.column == NO_COLUMN else earlier
    columns = dict.fromkeys([*earlier.column.split(EITHER), *later.column.split(EITHER)])
    return (later if later.is_assumed else earlier)._replace(column=EITHER.join(columns))


class Reading(NamedTuple):
    """How a trace was read. ``print`` shows a line for each field.

    Attributes:
        format: The name of its format, as ``trace_format`` takes it.
        fields: A ``FieldReading`` for each field that the jobs have.
    """

    format: str
    fields: tuple[FieldReading, ...]

    def __str__(self) -> str:
        lines = [f"{each.field}: {each.column}, {each.unit_text}".removesuffix(", ") for each in self.fields]
        return "\n".join([f"format: {self.format}", *lines])

    def to_dict(self) -> dict[str, Any]:
        """Return the reading as ``--json`` has it."""
        return {"format": self.format, "fields": [each._asdict() for each in self.fields]}

    @classmethod
    def from_dict(cls, saved: Mapping[str, Any]) -> Self:
        """Return the reading that ``to_dict`` has described."""
        return cls(saved["format"], tuple(FieldReading(**each) for each in saved["fields"]))
