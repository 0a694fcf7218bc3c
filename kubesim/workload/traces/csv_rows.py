"""``Row``: one row of a workload trace (a table of recorded jobs). It parses its numbers, and formats errors with the file and line.

Numbers may have decimal commas and thousands separators, as spreadsheets write them. An ambiguous number is rejected, never guessed.
A *field* is kubesim's standard name for a column, such as "arrival", whatever the header in the file is.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from math import isfinite
from pathlib import Path
from typing import Any, NamedTuple

Source = str | Path | Iterable[Mapping[str, Any]] | Mapping[str, Any]  # a file, rows by column name, columns by name, or a DataFrame
Warn = Callable[[str], object]
ROWS_MAX = 30_000_000
# The lower-case texts that count as an empty cell.
EMPTY = frozenset(("", "-", "–", "—", "na", "n/a", "nan", "nat", "<na>", "null", "none"))
# Other tables often mean something else by these.
OPTIONAL_FIELDS = ("name", "priority", "gpu_model", "labels", "time_limit", "cancel_after")
# A plain number with a decimal point, such as -12, .5 or 1.5e-3.
_NUMBER = re.compile(r"[-+]?(\d{1,30}\.?\d{0,30}|\.\d{1,30})([eE][-+]?\d{1,3})?")
# A number with thousands separators, such as 1,234,567.8. Group 1 is the separator, and the decimal mark must differ from it.
_GROUPED = re.compile(r"[-+]?[1-9]\d{0,2}([.,' \xa0\u202f’])\d{3}(\1\d{3})*((?!\1)[.,]\d+)?")
_AMBIGUOUS = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}")  # such as 1,234: the mark may be a decimal mark or a thousands separator
_FRACTION = re.compile(r"[-+]?\d+([.,])\d+")  # such as 0,5; group 1 is the mark


class Column(NamedTuple):
    """How to read a column: the field that it fills, the unit of a bare number in it, and a factor to multiply that number by."""

    field: str
    unit: str = ""
    factor: float = 1


class Advice(NamedTuple):
    """The end of an error: how to change the table, or how to read it."""

    text: str = ""
    options: Sequence[str] = ()  # of a command, quoted for a shell


class TableError(ValueError):
    """A table that cannot be read. A caller whose user has written no table, such as ``submit``, shows only the column and the problem.

    Attributes:
        location: The file and the line.
        column: The header of the bad cell, or "" if the problem is in the header row.
        problem: What is wrong, and what was expected.
        suggested_options: The options of a command with which the table probably loads. They end the message.
    """

    def __init__(self, location: str, column: str, problem: str, advice: Advice = Advice()) -> None:  # noqa: B008
        self.location = location
        self.column = column
        self.problem = problem
        self.suggested_options = advice.options
        self._advice = advice
        description = "; ".join(filter(None, [problem, advice.text]))
        super().__init__(": ".join(filter(None, [location, column, description, " ".join(advice.options)])))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.location, self.column, self.problem, self._advice)

    def with_option(self, option: str) -> "TableError":
        """Return this error with one more suggested option."""
        return type(self)(self.location, self.column, self.problem, self._advice._replace(options=[*self.suggested_options, option]))


class MissingColumns(TableError):
    """A table lacks a required column."""


@dataclass(frozen=True, slots=True)
class Row:
    """The non-empty cells of a row, by field."""

    location: str  # "file:line", for messages
    cells: dict[str, str]
    headers: Mapping[str, tuple[str, str]]  # field -> (the header as written, its unit)
    decimal_mark: str  # "" when the file does not show which it uses
    point_may_group: bool  # whether "." may be a thousands separator, as in files that are separated by semicolons
    can_map: bool = True  # whether the option --column applies to the table

    def error(self, field: str, expected: str, advice: Advice = Advice()) -> TableError:  # noqa: B008
        """Return the error for a bad cell."""
        header, _ = self.headers.get(field, (field, ""))
        if field in OPTIONAL_FIELDS and self.can_map:
            advice = Advice("a trace can do without this column (columns= in Python)", [f"--column {shlex.quote('ignore=' + header)}"])
        return TableError(self.location, header, f"{self.cells.get(field, '')!r:.80}; expected {expected}", advice)

    def number(self, field: str, text: str | None = None) -> Decimal | None:
        """Return the number in a cell (or in ``text``, a part of it), or None if it is not a number. Raises ValueError if ambiguous."""
        text = (self.cells.get(field, "") if text is None else text).replace("−", "-")
        if _AMBIGUOUS.fullmatch(text):
            # The file's decimal mark decides. If that is unknown, a point is a decimal mark unless ``point_may_group``.
            mark = text[-4]
            if not self.decimal_mark and (mark == "," or self.point_may_group):
                raise self.error(field, f"an unambiguous number: write {text.replace(mark, '')} or {text}0")
            text = text if self.decimal_mark in ("", mark) else text.replace(mark, "")
        elif grouped := _GROUPED.fullmatch(text):
            text = text.replace(grouped[1], "")
        text = text.replace(",", ".")
        return Decimal(text) if _NUMBER.fullmatch(text) and isfinite(float(text)) else None


def decimal_mark(cells: Iterable[str]) -> str:
    """Return the decimal mark that the unambiguous numbers among ``cells`` agree on, or "" if there are none or they disagree."""
    marks = set()
    for cell in cells:
        if _AMBIGUOUS.fullmatch(cell):
            continue
        if fraction := _FRACTION.fullmatch(cell):
            marks.add(fraction[1])
        elif (grouped := _GROUPED.fullmatch(cell)) and grouped[1] in ".,":
            marks.add("." if grouped[1] == "," else ",")  # the decimal mark is the one that does not group
    return marks.pop() if len(marks) == 1 else ""
