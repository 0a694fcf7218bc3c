"""``Frame``: the table of jobs or nodes that was read from a workload trace file, such as a CSV file, before its cells are parsed.

Each column is stored under a *field* name. This is kubesim's standard name for the column, such as "arrival" or "cpu", whatever the file's
header calls it. The reader of a trace format builds a frame and adjusts it, and a ``TraceBuilder`` then converts it to a ``Trace``.
A long table is read as several frames, each with some consecutive rows. Such a frame is called a *piece*.

For speed, conversions work on whole columns, or once per distinct cell. Errors and warnings name the file and line. Most values annotated
``Any`` are numpy arrays with one element per row.
"""

import dataclasses
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np

from kubesim.workload.traces.csv_rows import EMPTY, Advice, Row
from kubesim.workload.traces.description import FieldReading
from kubesim.workload.traces.tables.cells import Cells
from kubesim.workload.traces.tables.grid import IN_MEMORY

# The fields that determine a job's *work*, which is its core-hours and GPU-hours.
WORK_FIELDS = ("arrival", "start", "end", "duration", "cpu", "gpu", "instances", "nodes")
_BAD_BYTE = re.compile("[\udc80-\udcff]")
NAME_FIELDS = ("name", "after")  # their cells are never numbers, whatever they look like


class SkippedRows(NamedTuple):
    """Rows that the reader of a trace format has left out. They are recorded so that the omitted work can be reported."""

    reason: str
    rows: int  # how many rows were left out
    frame: "Frame | None"  # their ``WORK_FIELDS``; None if they have no work, or it is counted in other rows


class RowWarning(NamedTuple):
    """A warning that concerns some of a frame's rows."""

    location: str  # the file and line of the first affected row
    affected: int  # how many rows it concerns
    rows: int  # how many rows were checked


class NeedsAllRows(Exception):
    """A table cannot be read in pieces, because a row's meaning depends on distant rows. The message says why."""


@dataclass
class Frame:
    """The unparsed columns of a table, by field."""

    source: str  # the file name, for messages
    lines: Any  # the line number of each row
    cells: dict[str, Cells]
    headers: dict[str, tuple[str, str]]  # field -> (the header as written, the unit of a bare number)
    decimal_mark: str = "."  # "" when the file does not show which it uses
    point_may_group: bool = False  # whether "." may be a thousands separator
    # The file's columns that map to no field, keyed by header and with all original rows. A user's function that orders the batch queue
    # may read them.
    extra_columns: "Frame | None" = None
    original_rows: Any = None  # each row's index in ``extra_columns``; None until rows are removed or reordered
    skipped: list[SkippedRows] = dataclasses.field(default_factory=list)
    warnings: dict[str, RowWarning] = dataclasses.field(default_factory=dict)  # by what they say
    readings: dict[str, FieldReading] = dataclasses.field(default_factory=dict)  # by field; a dropped field keeps its entry
    is_piece: bool = False  # whether the table has other rows too
    rows_before: int = 0  # in the earlier pieces
    is_from_program: bool = False  # as for ``Grid``: a guess about spreadsheets then only warns
    can_map: bool = True  # as for ``Layout``

    def __len__(self) -> int:
        return len(self.lines)

    def __contains__(self, field: str) -> bool:
        return field in self.cells

    @property
    def is_in_memory(self) -> bool:
        """Whether the caller holds the table. A bad row is then an error, since the results must stay aligned with the caller's arrays."""
        return self.source == IN_MEMORY

    def unit(self, field: str) -> str:
        """Return the unit of the bare numbers in a column, or "" if none is given."""
        _, unit = self.headers[field]
        return unit

    def location(self, row: int) -> str:
        """Return the file and line of a row."""
        return f"{self.source}:{self.lines[row]}"

    def row(self, row: int, texts: dict[str, str] | None = None) -> Row:
        """Return the row with this index. If ``texts`` is given, it replaces the row's cells."""
        texts = {field: cells[row] for field, cells in self.cells.items()} if texts is None else texts
        cells = {field: text for field, text in texts.items() if text.lower() not in EMPTY}
        return Row(self.location(row), cells, self.headers, self.decimal_mark, self.point_may_group, self.can_map)

    def require(self, field: str, is_valid: Any, expected: str, advice: Advice = Advice()) -> None:  # noqa: B008
        """Raise ValueError for the first row at which the array ``is_valid`` is false. The message names ``field`` and ``expected``."""
        if not is_valid.all():
            raise self.row(int(is_valid.argmin())).error(field, expected, advice)

    def require_valid_text(self) -> None:
        """Raise ValueError for a field's cell with a byte that was not valid UTF-8, and so has become a lone surrogate."""
        for field, cells in self.cells.items():
            if not all(map(str.isascii, cells.chunks)):
                is_valid = [not _BAD_BYTE.search(text) for text in cells.texts()]
                self.require(field, np.array(is_valid), "valid UTF-8, so save the file as that")

    def rows_by_name[T](self, names: Sequence[T], advice: Advice = Advice()) -> dict[T, int]:  # noqa: B008
        """Return the row of each name. Raises ValueError for a repeated one."""
        rows: dict[T, int] = {}
        for row, name in enumerate(names):
            if rows.setdefault(name, row) != row:
                raise self.row(row).error("name", f"a name that differs from the one at {self.location(rows[name])}", advice)
        return rows

    def require_all_rows(self, reason: str) -> None:
        """Raise NeedsAllRows if this is only a piece of the table."""
        if self.is_piece:
            raise NeedsAllRows(reason)

    def distinct[T](self, fields: Sequence[str], convert: Callable[[Row], T]) -> tuple[Any, list[T]]:
        """Call ``convert`` once for each distinct combination of ``fields``. Return each row's index in the results, and the results."""
        # A factorized column is a pair: each row's index into the column's distinct texts, and those texts.
        columns = {field: self.cells[field].factorized for field in fields if field in self}
        combination_of_row, first_rows = combinations([indices for indices, _ in columns.values()], len(self))
        first_cells = ({field: texts[indices[row]] for field, (indices, texts) in columns.items()} for row in first_rows)
        return combination_of_row, [convert(self.row(row, cells)) for row, cells in zip(first_rows, first_cells)]

    def convert(self, fields: Sequence[str], convert: Callable[[Row], Any], dtype: Any = float) -> Any:
        """Return an array with the result of ``convert`` for each row; None becomes NaN."""
        codes, results = self.distinct(fields, convert)
        return np.array(results, dtype).take(codes, axis=0)

    def as_floats(self, field: str) -> Any:
        """Return a column as floats if it has only simple numbers. Return None if it must be parsed cell by cell."""
        cells = self.cells[field]
        # Where a point may separate thousands, "1.234" may be 1234, which a plain conversion to float would get wrong.
        may_group = self.decimal_mark == "," or (not self.decimal_mark and self.point_may_group)
        return None if may_group and cells.has(".") else cells.as_floats

    def numbers(self, field: str) -> Any:
        """Return a column as floats, with NaN for an empty cell or an absent column. Raises ValueError for other text."""

        def number(row: Row) -> Any:
            if (value := row.number(field)) is None and field in row.cells:
                raise row.error(field, "a number")
            return value

        if field not in self:
            return np.full(len(self), np.nan)
        values = self.as_floats(field)
        return self.convert([field], number) if values is None else values

    def factorized(self, field: str) -> tuple[Any, list[str]]:
        """Return each row's index among the distinct texts of a column, and those texts. An absent column has only ""."""
        return self.cells[field].factorized if field in self else (np.zeros(len(self), np.int64), [""])

    def texts(self, field: str) -> Any:
        """Return a column as an array of strings, with "" for an empty cell or an absent column."""
        codes, texts = self.factorized(field)
        return np.array(texts, object)[codes]

    def set(self, field: str, values: Any, unit: str = "") -> None:
        """Set a field to a sequence with a value for each row, or to one scalar for all rows."""
        self.cells[field] = Cells.of(np.full(len(self), values) if np.isscalar(values) else values)
        header, _ = self.headers.get(field, (field, ""))
        self.headers[field] = (header, unit)

    def describe(self, field: str, origin: str, unit: str = "") -> None:
        """Say where the reader of a format has taken a field from, and which unit the format gives it there."""
        self.readings[field] = FieldReading(field, origin, unit)

    def titles(self, *fields: str) -> list[str]:
        """Return the headers of those fields that have a column."""
        return [self.readings[field].column for field in fields if field in self.readings]

    def drop(self, *fields: str) -> None:
        """Remove fields, if they are there."""
        for field in fields:
            self.cells.pop(field, None)
            self.headers.pop(field, None)

    def keep(self, rows: Any) -> None:
        """Keep only the rows with these indices."""
        self.original_rows = rows if self.original_rows is None else self.original_rows[rows]
        self.lines = self.lines[rows]
        self.cells = {field: cells.take(rows) for field, cells in self.cells.items()}

    def warn_about_rows(self, is_affected: Any, what: str) -> None:
        """Note a warning about the rows at which the array ``is_affected`` is true. It is given later, if there are any in the table."""
        affected = int(np.count_nonzero(is_affected))
        location = self.location(is_affected.argmax()) if affected else ""
        self.warnings[what] = RowWarning(location, affected, len(self))

    def skip(self, is_skipped: Any, what: str, *, has_work: bool = True, warns: bool = True) -> None:
        """Remove the rows at which the array ``is_skipped`` is true, with a warning. Raises ValueError if the table has no others.

        ``what`` describes the rows in messages. Unset ``has_work`` if the jobs never ran, or if other rows describe them too,
        so that no work is reported as left out.
        """
        if is_skipped.all() and not self.is_piece:
            raise ValueError(f"{self.source}: there are only {what}; expected at least one job that ran")
        if warns:
            self.warn_about_rows(is_skipped, f"leaving out {what}")
        rows = np.flatnonzero(is_skipped)
        if not len(rows):
            return
        removed = None
        if has_work:
            cells = {name: self.cells[name].take(rows) for name in WORK_FIELDS if name in self}
            removed = replace(
                self, lines=self.lines[rows], cells=cells, headers=dict(self.headers), extra_columns=None, skipped=[], readings={}
            )
        self.skipped.append(SkippedRows(what, len(rows), removed))
        self.keep(np.flatnonzero(~is_skipped))


def combinations(columns: Sequence[Any], count: int) -> tuple[Any, list[int]]:
    """Number the distinct rows of ``columns``, which are arrays of ``count`` small non-negative integers, in order of first appearance.

    Return the number of each row, and the index of the first row that has each number.
    """
    # Combine the columns into one integer key per row, as digits are combined into a number.
    keys = np.zeros(count, np.int64)
    varying = [column for column in columns if column.any()]
    if count and not varying:
        return keys, [0]
    for column in varying:
        keys = keys * (int(column.max(initial=0)) + 1) + column
        if keys.max(initial=0) > count:
            keys = np.unique(keys, return_inverse=True)[1]  # renumber, so that no key exceeds ``count``
    # Find the first row of each key, and number the keys in the order of those rows. ``count`` marks a key that no row has.
    first_of_key = np.full(count + 1, count)
    np.minimum.at(first_of_key, keys, np.arange(count))
    firsts = np.sort(first_of_key[first_of_key < count])
    number_of_key = first_of_key  # the array is reused
    number_of_key[keys[firsts]] = np.arange(len(firsts))
    return number_of_key.take(keys), firsts.tolist()
