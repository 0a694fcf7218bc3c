"""Split CSV text, or a table in memory, into a ``Grid``: a header and columns of unparsed cells.

The CSV reader tolerates what people and spreadsheets write: any common separator, a title above the header, blank rows, comments and
repeated headers. It works on chunks of rows, so that a large file never exists as one string per cell.
"""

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
    """A chunk of rows of equal width, stored as one string per column with the cells joined by ``JOINER``."""

    joined: list[str]


Rows = list[list[str]]
Chunk = tuple[Any, Rows | _Columns]  # the line number of each row, and the rows' cells


class Grid(NamedTuple):
    """A table whose headers have not been interpreted yet."""

    source: str  # the file name, for messages
    header: Sequence[str]
    header_line: int
    columns: Sequence[Cells]
    lines: Any  # the line number of each row
    separator: str = ","


def text_lines(text: str, first: int = 0) -> Iterator[str]:
    """Yield the lines of ``text`` from the offset ``first`` on, with their line endings, without building a list of them all."""

    def blocks() -> Iterator[Iterable[str]]:
        start = first
        while start < len(text):
            end = text.find("\n", start + BLOCK_CHARACTERS) + 1 or len(text)
            yield io.StringIO(text[start:end])
            start = end

    return chain.from_iterable(blocks())


def split_csv(text: str, source: str, separator: str, lines_before: int, header: Sequence[str] | None = None) -> Grid:
    """Return the table that begins after ``lines_before`` lines. Its first row is the header, unless one is given."""
    return from_chunks(_text_chunks(text, source, separator, lines_before), source, separator, header)


def _text_chunks(text: str, source: str, separator: str, lines_before: int) -> Iterator[Chunk]:
    """Yield the rows in chunks.

    Regular lines are split by fast Cython code. From the first chunk with a quote on, ``csv`` is used, since a row may then span lines.
    """
    read = partial(csv.reader, delimiter=separator, skipinitialspace=True, strict=True)
    start, _ = skip_lines(text, 0, lines_before)
    while start < len(text):
        end, count = skip_lines(text, start, CHUNK_ROWS)
        lines = text[start:end]
        if '"' in lines:
            yield from _csv_chunks(read(text_lines(text, start)), source, lines_before)
            return
        if len(lines) <= csv.field_size_limit() and (joined := split_columns(lines, separator)):
            yield lines_before + 1 + np.arange(count), _Columns(joined)
        else:
            yield from _csv_chunks(read(text_lines(lines)), source, lines_before)
        start, lines_before = end, lines_before + count


def _as_rows(rows: Rows | _Columns) -> Rows:
    return list(map(list, zip(*(column.split(JOINER) for column in rows.joined)))) if isinstance(rows, _Columns) else rows


def _as_columns(rows: Rows | _Columns) -> tuple[list[str], int]:
    """Return the joined cells of each column that all rows have, and the length of the longest row."""
    if isinstance(rows, _Columns):
        return rows.joined, len(rows.joined)
    return list(map(JOINER.join, zip(*rows))), max(map(len, rows), default=0)


def _csv_chunks(reader: Any, source: str, lines_before: int) -> Iterator[Chunk]:
    while True:
        first = lines_before + reader.line_num + 1
        rows: list[list[str]] = []
        try:
            rows.extend(islice(reader, CHUNK_ROWS))
        except csv.Error as error:
            raise ValueError(f"{source}:{first + sum(map(_line_count, rows))}: {error}; expected CSV with balanced quotes") from None
        if not rows:
            return
        is_one_line_each = lines_before + reader.line_num + 1 == first + len(rows)
        line_offsets = np.arange(len(rows)) if is_one_line_each else np.cumsum([0, *map(_line_count, rows[:-1])])
        yield first + line_offsets, rows


def _line_count(cells: list[str]) -> int:
    return 1 + sum(cell.count("\n") for cell in cells)


def chunked(rows: Iterable[tuple[int, list[str]]]) -> Iterator[Chunk]:
    """Group (line number, cells) pairs into chunks for ``from_chunks``."""
    rows = iter(rows)
    while chunk := list(islice(rows, CHUNK_ROWS // 2)):
        yield np.array([line for line, _ in chunk]), [cells for _, cells in chunk]


def from_chunks(chunks: Iterator[Chunk], source: str, separator: str, header: Sequence[str] | None = None) -> Grid:
    """Return the table of these rows, without blank rows, comments and repeated headers. Raises ValueError for a bad row."""
    header_line = 1
    if header is None:
        header_line, header, chunks = _take_header(chunks, source)
    width, chunks = _width(header, chunks)
    # Finds a cell in the first column (joined by "\0") that suggests a blank row, a comment, totals or a repeated header.
    # Only a chunk with such a cell, or with rows of the wrong width, is checked row by row.
    suspect_first_cell = re.compile(rf"\0\s*+(?:[\0#]|(?:{_TOTALS}|{re.escape(header[0])})[\0:\s])")
    columns: list[list[str]] = [[] for _ in range(width)]
    lines = []
    for line_numbers, rows in chunks:
        joined, longest = _as_columns(rows)
        if len(joined) != width or longest != width or suspect_first_cell.search(f"\0{joined[0]}\0"):
            line_numbers, rows = _data_rows(line_numbers, _as_rows(rows), source, header, width)
            joined, _ = _as_columns(rows)
        for column, chunk in zip(columns, joined):
            column.append(chunk)
        lines.append(line_numbers)
    all_lines = np.concatenate([np.zeros(0, int), *lines])
    return checked(Grid(source, header[:width], header_line, list(map(Cells, columns)), all_lines, separator))


def _named_width(header: Sequence[str]) -> int:
    """Return the number of columns up to the last one that has a title."""
    return max(index for index, title in enumerate(header) if title) + 1


def _width(header: Sequence[str], chunks: Iterator[Chunk]) -> tuple[int, Iterator[Chunk]]:
    """Return the number of columns, and an iterator to use in place of ``chunks``, from which this function may read.

    Trailing columns without a header count only if all of the first rows have them. Otherwise, a cell there is due to a stray separator.
    """
    if header[-1]:
        return len(header), chunks
    first = list(islice(chunks, 2))
    has_all = all(len(row) == len(header) for _, rows in first for row in _as_rows(rows) if not _is_blank(row))
    return len(header) if has_all else _named_width(header), chain(first, chunks)


def _is_blank(cells: list[str]) -> bool:
    """Whether a row is empty, or contains only a comment."""
    return not any(cells) or (cells[0].startswith("#") and not any(cells[1:]))


def _take_header(chunks: Iterator[Chunk], source: str) -> tuple[int, list[str], Iterator[Chunk]]:
    """Return the line number and the cells of the first row that is not blank, and the chunks of the rows after it."""
    for line_numbers, chunk in chunks:
        rows = _as_rows(chunk)
        for index, row in enumerate(rows):
            cells = [cell.strip() for cell in row]
            if not _is_blank(cells):
                return int(line_numbers[index]), cells, chain([(line_numbers[index + 1 :], rows[index + 1 :])], chunks)
    raise ValueError(f"{source}: there are no rows; expected a header and at least one row")


def _data_rows(line_numbers: Any, rows: Rows, source: str, header: Sequence[str], width: int) -> Chunk:
    """Return the rows without blank rows, comments and repeated headers, padded to ``width``. Raises ValueError for a bad row."""
    kept = []
    named_width = _named_width(header)
    for index, row in enumerate(rows):
        cells = [cell.strip() for cell in row]
        if _is_blank(cells) or cells == header:
            continue
        first = next(filter(None, cells))  # the first cell that is not empty
        if _TOTAL.fullmatch(first):
            raise ValueError(f"{source}:{line_numbers[index]}: {first!r} looks like a totals row; remove it, or rename it if it is data")
        if any(cells[width:]) or len(cells) < named_width:
            hint = "quote a cell that contains the separator" if len(cells) > width else "it is cut off, or lacks an empty cell's separator"
            raise ValueError(f"{source}:{line_numbers[index]}: the row has {len(cells)} cells; expected {width} ({hint})")
        kept.append(index)
    return line_numbers[kept], [rows[index][:width] + [""] * (width - len(rows[index])) for index in kept]


def checked(grid: Grid) -> Grid:
    """Return the grid. Raises ValueError if it has no rows or too many."""
    if not len(grid.lines):
        raise ValueError(f"{grid.source}: there are no rows; expected a header and at least one row")
    if len(grid.lines) > ROWS_MAX:
        raise ValueError(f"{grid.source}: there are {len(grid.lines):,} rows; expected 1 to {ROWS_MAX:,}")
    return grid


def from_memory(table: Any, source: str = "<rows>") -> Grid:
    """Return the grid of a DataFrame, an Arrow table, a dict of columns, or an iterable of rows that are dicts."""
    if hasattr(table, "column_names"):  # pyarrow
        named_columns = [(name, column.to_numpy()) for name, column in zip(table.column_names, table.columns)]
    elif hasattr(table, "iloc"):  # pandas
        named_columns = [(name, column.to_numpy()) for name, column in table.items()]
    elif hasattr(table, "to_dict") or (isinstance(table, Mapping) and all(np.ndim(values) == 1 for values in table.values())):
        named_columns = [(name, np.asarray(values) if hasattr(values, "dtype") else values) for name, values in _as_dict(table).items()]
    else:
        rows = list(table) if isinstance(table, Iterable) else [table]
        if not all(isinstance(row, Mapping) for row in rows):
            raise ValueError(f"{source}: expected a path, a DataFrame, or dicts from column name to value")
        named_columns = [(name, [row.get(name) for row in rows]) for name in dict.fromkeys(name for row in rows for name in row)]
    lengths = {len(values) for _, values in named_columns}
    if len(lengths) > 1:
        raise ValueError(f"{source}: the columns have from {min(lengths):,} to {max(lengths):,} values; expected equally many")
    header, columns = [str(name) for name, _ in named_columns], [Cells.of(values) for _, values in named_columns]
    return checked(Grid(source, header, 0, columns, np.arange(1, max(lengths, default=0) + 1)))


def _as_dict(table: Any) -> Any:
    return table if isinstance(table, Mapping) else table.to_dict()
