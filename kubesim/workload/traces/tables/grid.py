"""Split CSV as people and spreadsheets save it: any usual separator, a title above the header, blank rows, repeated headers."""

import csv
import io
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.support.columns import skip_lines, split_columns
from kubesim.workload.traces.csv_rows import ROWS_MAX
from kubesim.workload.traces.tables.cells import CHUNK_ROWS, JOINER, Cells

BLOCK_CHARACTERS = 1 << 14
_TOTALS = r"(?i:(grand |sub-?)?totals?|sum|summe|gesamt|average)"
_TOTAL = re.compile(rf"{_TOTALS}(:.*| .*)?")


class _Columns(NamedTuple):
    """Rows of one width, as each column's joined cells."""

    joined: list[str]


Rows = list[list[str]]
Chunk = tuple[Any, Rows | _Columns]  # the line of each row, and its cells


class Grid(NamedTuple):
    """A table before its headers are understood."""

    source: str
    header: Sequence[str]
    header_line: int
    columns: Sequence[Cells]
    lines: Any
    separator: str = ","


def text_lines(text: str, first: int = 0) -> Iterator[str]:
    """Yield the lines of a text with their ends, from a position on, without holding them all."""

    def blocks() -> Iterator[Iterable[str]]:
        start = first
        while start < len(text):
            end = text.find("\n", start + BLOCK_CHARACTERS) + 1 or len(text)
            yield io.StringIO(text[start:end])
            start = end

    return chain.from_iterable(blocks())


def split_csv(text: str, source: str, separator: str, skipped: int, header: Sequence[str] | None = None) -> Grid:
    """Return the table that begins after ``skipped`` lines. Its first row is the header, unless one is given."""
    return from_chunks(_text_chunks(text, source, separator, skipped), source, separator, header)


def _text_chunks(text: str, source: str, separator: str, skipped: int) -> Iterator[Chunk]:
    """Regular lines are split by compiled code. From the first quote on, a row may have several lines."""
    read = partial(csv.reader, delimiter=separator, skipinitialspace=True, strict=True)
    start, _ = skip_lines(text, 0, skipped)
    while start < len(text):
        end, count = skip_lines(text, start, CHUNK_ROWS)
        lines = text[start:end]
        if '"' in lines:
            yield from _csv_chunks(read(text_lines(text, start)), source, skipped)
            return
        if len(lines) <= csv.field_size_limit() and (joined := split_columns(lines, separator)):
            yield skipped + 1 + np.arange(count), _Columns(joined)
        else:
            yield from _csv_chunks(read(text_lines(lines)), source, skipped)
        start, skipped = end, skipped + count


def _as_rows(rows: Rows | _Columns) -> Rows:
    return list(map(list, zip(*(column.split(JOINER) for column in rows.joined)))) if isinstance(rows, _Columns) else rows


def _as_columns(rows: Rows | _Columns) -> tuple[list[str], int]:
    """The joined columns that all rows have, and the length of the longest row."""
    if isinstance(rows, _Columns):
        return rows.joined, len(rows.joined)
    return list(map(JOINER.join, zip(*rows))), max(map(len, rows), default=0)


def _csv_chunks(reader: Any, source: str, skipped: int) -> Iterator[Chunk]:
    while True:
        first = skipped + reader.line_num + 1
        rows: list[list[str]] = []
        try:
            rows.extend(islice(reader, CHUNK_ROWS))
        except csv.Error as error:
            raise ValueError(f"{source}:{first + sum(map(_height, rows))}: {error}; expected CSV with balanced quotes") from None
        if not rows:
            return
        is_one_line_each = skipped + reader.line_num + 1 == first + len(rows)
        yield first + (np.arange(len(rows)) if is_one_line_each else np.cumsum([0, *map(_height, rows[:-1])])), rows


def _height(cells: list[str]) -> int:
    return 1 + sum(cell.count("\n") for cell in cells)


def chunked(rows: Iterable[tuple[int, list[str]]]) -> Iterator[Chunk]:
    """Group numbered rows for ``from_chunks``."""
    rows = iter(rows)
    while chunk := list(islice(rows, CHUNK_ROWS // 2)):
        yield np.array([line for line, _ in chunk]), [cells for _, cells in chunk]


def from_chunks(chunks: Iterator[Chunk], source: str, separator: str, header: Sequence[str] | None = None) -> Grid:
    """Return the table of these rows, without blank rows, comments and repeated headers. Raises ValueError for a bad row."""
    header_line = 1
    if header is None:
        header_line, header, chunks = _take_header(chunks, source)
    width, chunks = _width(header, chunks)
    unusual = re.compile(rf"\0\s*+(?:[\0#]|(?:{_TOTALS}|{re.escape(header[0])})[\0:\s])")  # first cells that need a closer look
    columns: list[list[str]] = [[] for _ in range(width)]
    lines = []
    for numbers, rows in chunks:
        joined, longest = _as_columns(rows)
        if not len(joined) == width == longest or unusual.search(f"\0{joined[0]}\0"):
            numbers, rows = _data_rows(numbers, _as_rows(rows), source, header, width)
            joined, _ = _as_columns(rows)
        for column, chunk in zip(columns, joined):
            column.append(chunk)
        lines.append(numbers)
    all_lines = np.concatenate([np.zeros(0, int), *lines])
    return checked(Grid(source, header[:width], header_line, list(map(Cells, columns)), all_lines, separator))


def _named_width(header: Sequence[str]) -> int:
    return max(index for index, title in enumerate(header) if title) + 1


def _width(header: Sequence[str], chunks: Iterator[Chunk]) -> tuple[int, Iterator[Chunk]]:
    """Unnamed last columns count if the first rows all have them. Otherwise a cell there has been pushed out by a stray separator."""
    if header[-1]:
        return len(header), chunks
    first = list(islice(chunks, 2))
    has_all = all(len(row) == len(header) for _, rows in first for row in _as_rows(rows) if not _is_blank(row))
    return len(header) if has_all else _named_width(header), chain(first, chunks)


def _is_blank(cells: list[str]) -> bool:
    return not any(cells) or (cells[0].startswith("#") and not any(cells[1:]))


def _take_header(chunks: Iterator[Chunk], source: str) -> tuple[int, list[str], Iterator[Chunk]]:
    for numbers, chunk in chunks:
        for index, row in enumerate(rows := _as_rows(chunk)):
            if not _is_blank(cells := [cell.strip() for cell in row]):
                return int(numbers[index]), cells, chain([(numbers[index + 1 :], rows[index + 1 :])], chunks)
    raise ValueError(f"{source}: there are no rows; expected a header and at least one row")


def _data_rows(numbers: Any, rows: Rows, source: str, header: Sequence[str], width: int) -> Chunk:
    kept, named_width = [], _named_width(header)
    for index, row in enumerate(rows):
        cells = [cell.strip() for cell in row]
        if _is_blank(cells) or cells == header:
            continue
        if _TOTAL.fullmatch(first := next(filter(None, cells))):
            raise ValueError(f"{source}:{numbers[index]}: {first!r} looks like a totals row; remove it, or rename it if it is data")
        if any(cells[width:]) or len(cells) < named_width:
            hint = "quote a cell that contains the separator" if len(cells) > width else "it is cut off, or lacks an empty cell's separator"
            raise ValueError(f"{source}:{numbers[index]}: the row has {len(cells)} cells; expected {width} ({hint})")
        kept.append(index)
    return numbers[kept], [rows[index][:width] + [""] * (width - len(rows[index])) for index in kept]


def checked(grid: Grid) -> Grid:
    """Return the grid. Raises ValueError if it has no rows or too many."""
    if not len(grid.lines):
        raise ValueError(f"{grid.source}: there are no rows; expected a header and at least one row")
    if len(grid.lines) > ROWS_MAX:
        raise ValueError(f"{grid.source}: there are {len(grid.lines):,} rows; expected 1 to {ROWS_MAX:,}")
    return grid


def from_memory(table: Any, source: str = "<rows>") -> Grid:
    """Return the grid of a DataFrame, an Arrow table, columns by name, or rows by column name."""
    if hasattr(table, "column_names"):
        named = [(name, column.to_numpy()) for name, column in zip(table.column_names, table.columns)]
    elif hasattr(table, "iloc"):
        named = [(name, column.to_numpy()) for name, column in table.items()]
    elif hasattr(table, "to_dict") or (isinstance(table, Mapping) and all(np.ndim(values) == 1 for values in table.values())):
        named = [(name, np.asarray(values) if hasattr(values, "dtype") else values) for name, values in _as_dict(table).items()]
    else:
        rows = list(table) if isinstance(table, Iterable) else [table]
        if not all(isinstance(row, Mapping) for row in rows):
            raise ValueError(f"{source}: expected a path, a DataFrame, or dicts from column name to value")
        named = [(name, [row.get(name) for row in rows]) for name in dict.fromkeys(name for row in rows for name in row)]
    if len(lengths := {len(values) for _, values in named}) > 1:
        raise ValueError(f"{source}: the columns have from {min(lengths):,} to {max(lengths):,} values; expected equally many")
    header, columns = [str(name) for name, _ in named], [Cells.of(values) for _, values in named]
    return checked(Grid(source, header, 0, columns, np.arange(1, max(lengths, default=0) + 1)))


def _as_dict(table: Any) -> Any:
    return table if isinstance(table, Mapping) else table.to_dict()
