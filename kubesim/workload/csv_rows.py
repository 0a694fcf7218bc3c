"""Read CSV as people and spreadsheets save it: any usual separator, a title above the header, blank rows, decimal commas.

What is ambiguous is refused with its line, never guessed.
"""

import csv
import io
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from kubesim.api.files import read_text, source_name

Source = str | Path | Iterable[Mapping[str, Any]]  # a file, rows by column name, or a DataFrame
Warn = Callable[[str], object]
Lines = list[tuple[int, list[str]]]
SEPARATORS = ",;\t|"
TITLE_LINES_MAX = 50
ROWS_MAX = 1_000_000
EMPTY = frozenset(("", "-", "–", "—", "na", "n/a", "nan", "nat", "<na>", "null", "none"))
_TOTAL = re.compile(r"(?i:(grand |sub-?)?totals?|sum|summe|gesamt|average)(:.*| .*)?")
_NUMBER = re.compile(r"[-+]?(\d{1,30}\.?\d{0,30}|\.\d{1,30})([eE][-+]?\d{1,2})?")
_GROUPED = re.compile(r"[-+]?[1-9]\d{0,2}([.,' \xa0\u202f’])\d{3}(\1\d{3})*((?!\1)[.,]\d+)?")
_AMBIGUOUS = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}")
_FRACTION = re.compile(r"[-+]?\d+([.,])\d+")


class Column(NamedTuple):
    """What a header means: the field that it fills, and the unit of a bare number in it."""

    field: str
    unit: str = ""


@dataclass(frozen=True, slots=True)
class Row:
    """The non-empty cells of a row, by field."""

    place: str
    cells: dict[str, str]
    headers: Mapping[str, tuple[str, str]]  # field -> (the header as written, its unit)
    decimal_mark: str  # "" when the file does not show which it uses
    point_may_group: bool

    def error(self, field: str, expected: str) -> ValueError:
        """Return the error for a bad cell."""
        header = self.headers[field][0] if field in self.headers else field
        return ValueError(f"{self.place}: {header}: {self.cells.get(field, '')!r:.80}; expected {expected}")

    def number(self, field: str, text: str | None = None) -> Decimal | None:
        """Return the number in a cell (or in ``text``, a part of it), or None if it holds something else."""
        text = (self.cells.get(field, "") if text is None else text).replace("−", "-")
        if _AMBIGUOUS.fullmatch(text):
            mark = text[-4]
            if not self.decimal_mark and (mark == "," or self.point_may_group):
                raise self.error(field, f"an unambiguous number: write {text.replace(mark, '')} or {text}0")
            text = text if self.decimal_mark in ("", mark) else text.replace(mark, "")
        elif grouped := _GROUPED.fullmatch(text):
            text = text.replace(grouped[1], "")
        text = text.replace(",", ".")
        return Decimal(text) if _NUMBER.fullmatch(text) else None


def read_rows(source: Source, columns: Mapping[str, Column | None], required: Sequence[Sequence[str]], warn: Warn) -> list[Row]:
    """Return the data rows.

    Args:
        source: A file, or rows in memory.
        columns: The known headers in snake case; None marks one to skip without a warning. A header with a slash is its own field.
        required: Groups of fields; the file needs a column for one field of each group.
        warn: Called with a sentence about ignored columns.

    Raises:
        ValueError: With the file and the line.
    """
    if isinstance(source, str | Path):
        name, (separator, lines) = source_name(source), _split(read_text(source), source_name(source), columns)
    else:
        name, separator, lines = "<rows>", ",", _from_mappings(source)
    if len(lines) < 2:
        raise ValueError(f"{name}: there are no rows; expected a header and at least one row")
    (header_line, header), body = lines[0], [line for line in lines[1:] if line[1] != lines[0][1]]
    known = _match_header(f"{name}:{header_line}", header, columns, required, warn)
    _check_lines(name, header, body)
    headers = {column.field: (header[index], column.unit) for index, column in known.items()}
    cells = [{known[i].field: cell for i, cell in enumerate(line) if i in known and cell.lower() not in EMPTY} for _, line in body]
    mark = _decimal_mark({cell for row in cells for field, cell in row.items() if field != "name"})
    rows = [Row(f"{name}:{number}", row, headers, mark, separator == ";") for (number, _), row in zip(body, cells)]
    _refuse_sums(rows)
    return rows


def _key(header: str) -> str:
    return re.sub(r"[\W_]+", "", header.lower())


def _split(text: str, name: str, columns: Mapping[str, Column | None]) -> tuple[str, Lines]:
    """Return the separator and the lines from the header on. The header is the early line that names the most known columns."""
    if text.count("\n") > 2 * ROWS_MAX:
        raise ValueError(f"{name}: the file is too long; expected at most {ROWS_MAX:,} rows")
    keys, head = set(map(_key, columns)), text.split("\n", TITLE_LINES_MAX)[:TITLE_LINES_MAX]
    candidates = [(index, separator) for index in range(len(head)) for separator in SEPARATORS]
    skipped, separator = max(candidates, key=lambda each: len(keys.intersection(map(_key, head[each[0]].split(each[1], 1000)))))
    return separator, list(_lines(text, name, separator, skipped))


def _lines(text: str, name: str, separator: str, skipped: int) -> Iterator[tuple[int, list[str]]]:
    reader = csv.reader(islice(io.StringIO(text), skipped, None), delimiter=separator, skipinitialspace=True, strict=True)
    number = skipped + 1
    try:
        for cells in reader:
            cells = [cell.strip() for cell in cells]
            if any(cells) and not (cells[0].startswith("#") and not any(cells[1:])):
                yield number, cells
            number = skipped + reader.line_num + 1
    except csv.Error as error:
        raise ValueError(f"{name}:{number}: {error}; expected CSV with balanced quotes") from None


def _from_mappings(source: Any) -> Lines:
    rows = source.to_dict("records") if hasattr(source, "to_dict") else list(source)
    if not all(isinstance(row, Mapping) for row in rows):
        raise ValueError("<rows>: expected a path, a DataFrame, or dicts from column name to value")
    header = list(dict.fromkeys(name for row in rows for name in row))

    def text(value: Any) -> str:
        return " ".join(f"{key}={item}" for key, item in value.items()) if isinstance(value, Mapping) else str(value)

    return list(enumerate([list(map(str, header)), *([text(row.get(name)) for name in header] for row in rows)]))


def _match_header(
    place: str, header: Sequence[str], columns: Mapping[str, Column | None], required: Sequence[Sequence[str]], warn: Warn
) -> dict[int, Column]:
    by_key = {_key(name): column for name, column in columns.items()}
    known: dict[int, Column] = {}
    fields: dict[str, str] = {}
    for index, title in enumerate(header):
        column = by_key.get(_key(title), Column(title.lower()) if re.fullmatch(r"\S+\.\S+/\S+", title) else None)
        if column is not None:
            if column.field in fields:
                raise ValueError(f"{place}: columns {fields[column.field]!r} and {title!r} both give the {column.field}; expected one")
            known[index], fields[column.field] = column, title
    for group in required:
        if fields.keys().isdisjoint(group):
            names = ", ".join(name for name, column in columns.items() if column and column.field in group)
            raise ValueError(f"{place}: column {group[0]!r} is missing from {', '.join(header)!r:.200}; expected one of {names}")
    if ignored := [repr(title) for index, title in enumerate(header) if title and index not in known and _key(title) not in by_key]:
        warn(f"{place}: ignoring unknown columns: {', '.join(ignored)}")
    return known


def _check_lines(name: str, header: Sequence[str], body: Lines) -> None:
    if not 0 < len(body) <= ROWS_MAX:
        raise ValueError(f"{name}: there are {len(body):,} rows; expected 1 to {ROWS_MAX:,}")
    width = max(index for index, title in enumerate(header) if title) + 1
    for number, cells in body:
        first = next(filter(None, cells), "")
        if _TOTAL.fullmatch(first):
            raise ValueError(f"{name}:{number}: {first!r} looks like a totals row; remove it, or rename it if it is data")
        if any(cells[width:]) or len(cells) < width:
            hint = "quote a cell that contains the separator" if len(cells) > width else "an empty cell keeps its separator"
            raise ValueError(f"{name}:{number}: the row has {len(cells)} cells; expected {width} as in the header ({hint})")


def _decimal_mark(cells: Iterable[str]) -> str:
    """The decimal mark that the unambiguous numbers of a file agree on."""
    marks = set()
    for cell in cells:
        if _AMBIGUOUS.fullmatch(cell):
            continue
        if fraction := _FRACTION.fullmatch(cell):
            marks.add(fraction[1])
        elif (grouped := _GROUPED.fullmatch(cell)) and grouped[1] in ".,":
            marks.add("." if grouped[1] == "," else ",")
    return marks.pop() if len(marks) == 1 else ""


def _refuse_sums(rows: Sequence[Row]) -> None:
    """Refuse an unlabelled totals row: a last row whose every number is the sum of its column."""
    *data, last = rows
    totals = {field: total for field in last.cells if field != "name" and (total := last.number(field))}
    if len(data) > 2 and len(totals) > 1 and all(sum(row.number(field) or 0 for row in data) == totals[field] for field in totals):
        raise ValueError(f"{last.place}: this looks like a totals row, since each number is the sum of its column; remove it")
