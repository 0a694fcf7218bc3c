"""Split CSV text, or a table in memory, into a ``Grid``: a header and columns of unparsed cells.

The CSV reader tolerates what people and spreadsheets write: any common separator, a title above the header, blank rows, comments and
repeated headers. It has two steps. ``split_csv`` splits blocks of text into chunks of rows, and ``from_chunks`` finds the header, drops
the rows that are not data, and collects the columns. A long table can be read in *pieces*: consecutive grids with the same header.

To save memory, a large file never exists as one string per cell. Each column of a chunk is a single string, with its cells joined by NUL
(``JOINER``). For example, the rows "a,1" and "b,2" are stored as the columns "a<NUL>b" and "1<NUL>2".
"""

import csv
import io
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.tables.columns import is_compact, skip_lines, split_columns
from kubesim.workload.traces.csv_rows import ROWS_MAX
from kubesim.workload.traces.tables.cells import CHUNK_ROWS, JOINER, Cells

_TOTALS_WORD = r"(?i:(grand |sub-?)?totals?|sum|summe|gesamt|average)"
_TOTALS_STEMS = ("total", "sum", "gesamt", "average")  # each of those words contains one
_TOTALS_CELL = re.compile(rf"{_TOTALS_WORD}(:.*| .*)?")  # the first cell of a spreadsheet's totals row, such as "Total: 12 jobs"


class _Columns(NamedTuple):
    """A chunk of rows of equal width, stored as one string per column with the cells joined by ``JOINER``."""

    joined: list[str]


Rows = list[list[str]]
Chunk = tuple[Any, Rows | _Columns]  # the line number of each row, and the rows' cells


class Piece(NamedTuple):
    """Consecutive rows of a table. A short table is one piece."""

    chunks: list[Any]  # the rows, in the form in which ``in_pieces`` was given them
    rows_before: int = 0
    is_partial: bool = False  # whether the table has other rows too


WHOLE_TABLE = Piece([])


class Grid(NamedTuple):
    """A table whose headers have not been interpreted yet."""

    source: str  # the file name, for messages
    header: Sequence[str]
    header_line: int
    columns: Sequence[Cells]
    lines: Any  # the line number of each row
    separator: str = ","
    is_piece: bool = False  # whether the table has other rows too
    rows_before: int = 0


def text_lines(blocks: Iterable[str]) -> Iterator[str]:
    """Yield the lines of blocks of whole lines, with their line endings."""
    return chain.from_iterable(map(io.StringIO, blocks))


def split_csv(blocks: Iterator[str], source: str, separator: str, lines_before: int) -> Iterator[Chunk]:
    """Yield the rows after the first ``lines_before`` lines, in chunks.

    Regular lines are split by fast Cython code. From the first chunk with a quote on, ``csv`` is used, since a row may then span lines.
    """
    csv_reader = partial(csv.reader, delimiter=separator, skipinitialspace=True, strict=True)
    groups = _line_groups(blocks, lines_before)
    for lines, line_count in groups:
        if '"' in lines:
            rest = chain([lines], (later_lines for later_lines, _ in groups))
            yield from _csv_chunks(csv_reader(text_lines(rest)), source, lines_before)
            return
        may_have_oversized_cell = len(lines) > csv.field_size_limit()  # ``csv`` reports such a cell
        # Only ``csv`` takes a run of spaces as one separator.
        joined = None if may_have_oversized_cell or separator == " " else split_columns(lines, separator)  # None for irregular lines
        if joined:
            first_line = lines_before + 1
            yield np.arange(first_line, first_line + line_count), _Columns(joined)
        else:
            yield from _csv_chunks(csv_reader(io.StringIO(lines)), source, lines_before)
        lines_before += line_count


def _line_groups(blocks: Iterator[str], skipped_count: int) -> Iterator[tuple[str, int]]:
    """Yield up to ``CHUNK_ROWS`` lines at a time, and their number."""
    for block in blocks:
        start, line_count = skip_lines(block, 0, skipped_count)
        skipped_count -= line_count
        while start < len(block):
            end, line_count = skip_lines(block, start, CHUNK_ROWS)
            yield block[start:end], line_count
            start = end


def _as_rows(rows: Rows | _Columns) -> Rows:
    """Return a chunk as a list of rows, whichever form it has."""
    if not isinstance(rows, _Columns):
        return rows
    columns = [column.split(JOINER) for column in rows.joined]
    return list(map(list, zip(*columns)))


def _as_columns(rows: Rows | _Columns) -> tuple[list[str], int]:
    """Return the joined cells of each column that all rows have, and the length of the longest row."""
    if isinstance(rows, _Columns):
        return rows.joined, len(rows.joined)
    columns = zip(*rows)  # stops at the end of the shortest row
    return list(map(JOINER.join, columns)), max(map(len, rows), default=0)


def _csv_chunks(reader: Any, source: str, lines_before: int) -> Iterator[Chunk]:
    """Yield the rows of a ``csv.reader`` in chunks. A row spans several lines if a quoted cell contains a newline."""
    while True:
        lines_read_before = reader.line_num
        first_line = lines_before + lines_read_before + 1
        rows: list[list[str]] = []
        try:
            rows.extend(islice(reader, CHUNK_ROWS))  # after an error, ``rows`` has the rows before the bad one
        except csv.Error as error:
            bad_line = first_line + sum(map(_line_count, rows))
            raise ValueError(f"{source}:{bad_line}: {error}; expected CSV with balanced quotes") from None
        if not rows:
            return
        is_one_line_each = reader.line_num - lines_read_before == len(rows)
        line_offsets = np.arange(len(rows)) if is_one_line_each else np.cumsum([0, *map(_line_count, rows[:-1])])
        yield first_line + line_offsets, rows


def _line_count(cells: list[str]) -> int:
    return 1 + sum(cell.count("\n") for cell in cells)


def chunked(rows: Iterable[tuple[int, list[str]]]) -> Iterator[Chunk]:
    """Group (line number, cells) pairs into chunks for ``from_chunks``, of half the usual length."""
    rows = iter(rows)
    while chunk := list(islice(rows, CHUNK_ROWS // 2)):
        yield np.array([line for line, _ in chunk]), [cells for _, cells in chunk]


def from_chunks(
    chunks: Iterator[Chunk], source: str, separator: str, header: Sequence[str] | None = None, piece_rows: int = ROWS_MAX
) -> Iterator[Grid]:
    """Yield the table of these rows, in pieces if it has twice ``piece_rows``. Its first row is the header, unless one is given.

    Blank rows, comments and repeated headers are left out. Raises ValueError for a bad row.
    """
    header_line = 1
    if header is None:
        header_line, header, chunks = _take_header(chunks, source)
    width, chunks = _column_count(header, chunks)
    data_chunks = _data_chunks(chunks, source, header, width)
    for piece in in_pieces(data_chunks, lambda chunk: len(chunk[0]), piece_rows, source):
        # Each chunk is (line numbers, one string per column). Regroup the strings by column: a ``Cells`` holds one from each chunk.
        line_numbers, joined_columns = zip(*piece.chunks)
        columns = list(map(Cells, zip(*joined_columns)))
        lines = np.concatenate(line_numbers)
        yield Grid(source, header[:width], header_line, columns, lines, separator, piece.is_partial, piece.rows_before)


def in_pieces(chunks: Iterable[Any], row_count: Callable[[Any], int], piece_rows: int, source: str) -> Iterator[Piece]:
    """Group chunks of rows into pieces of about ``piece_rows``. Raises ValueError for no rows or too many.

    A chunk is any group of rows, and ``row_count`` returns its length. Twice ``piece_rows`` are collected before the first half of them
    is yielded, so that the last piece is never a small one.
    """
    held: list[Any] = []
    rows_before = rows_held = 0
    for chunk in filter(row_count, chunks):
        if rows_held >= 2 * piece_rows:
            first_half = held[: (len(held) + 1) // 2]
            del held[: len(first_half)]
            yield Piece(first_half, rows_before, is_partial=True)
            rows_yielded = sum(map(row_count, first_half))
            rows_before += rows_yielded
            rows_held -= rows_yielded
        held.append(chunk)
        rows_held += row_count(chunk)
        if rows_held > ROWS_MAX:
            raise ValueError(f"{source}: the file is too long; expected at most {ROWS_MAX:,} rows")
    if not held:
        raise _no_rows(source)
    yield Piece(held, rows_before, is_partial=rows_before > 0)


def _no_rows(source: str) -> ValueError:
    return ValueError(f"{source}: there are no rows; expected a header and at least one row")


def _data_chunks(chunks: Iterator[Chunk], source: str, header: Sequence[str], width: int) -> Iterator[tuple[Any, list[str]]]:
    """Yield the line numbers and the joined columns of each chunk, without the rows that are not data."""
    for line_numbers, rows in chunks:
        joined, longest = _as_columns(rows)
        # Checking row by row is slow, so do it only if the row lengths or the first column suggest that it is needed.
        has_wrong_width = len(joined) != width or longest != width
        if has_wrong_width or _may_have_non_data(joined[0], header[0]):
            line_numbers, rows = _data_rows(line_numbers, _as_rows(rows), source, header, width)
            joined, _ = _as_columns(rows)
        yield line_numbers, joined


def _may_have_non_data(first_column: str, first_title: str) -> bool:
    """Return whether a joined first column has a cell whose row may not be data."""
    text = f"\0{first_column}\0"
    # ``is_compact`` means ASCII without blanks. In such text, any cell that the pattern below finds has one of these substrings.
    if is_compact(text) and not any(map(text.lower().__contains__, ("\0\0", "#", first_title.lower(), *_TOTALS_STEMS))):
        return False  # several times faster than the pattern
    # Look for a cell that is empty, starts a comment, labels a totals row, or repeats the header.
    cell_start = r"\0\s*+"
    empty_or_comment = r"[\0#]"
    totals_or_header = rf"(?:{_TOTALS_WORD}|{re.escape(first_title)})[\0:\s]"
    return bool(re.search(f"{cell_start}(?:{empty_or_comment}|{totals_or_header})", text))


def _named_width(header: Sequence[str]) -> int:
    """Return the number of columns up to the last one that has a title."""
    return max(index for index, title in enumerate(header) if title) + 1


def _column_count(header: Sequence[str], chunks: Iterator[Chunk]) -> tuple[int, Iterator[Chunk]]:
    """Return the number of columns, and an iterator to use in place of ``chunks``, from which this function may read.

    Trailing columns without a header count only if all of the first rows have them. Otherwise, a cell there is due to a stray separator.
    """
    if header[-1]:
        return len(header), chunks
    first_chunks = list(islice(chunks, 2))
    rows_have_all_columns = all(len(row) == len(header) for _, rows in first_chunks for row in _as_rows(rows) if not _is_blank(row))
    count = len(header) if rows_have_all_columns else _named_width(header)
    return count, chain(first_chunks, chunks)


def _is_blank(cells: list[str]) -> bool:
    """Whether a row is empty, or contains only a comment."""
    return not any(cells) or (cells[0].startswith("#") and not any(cells[1:]))


def _take_header(chunks: Iterator[Chunk], source: str) -> tuple[int, list[str], Iterator[Chunk]]:
    """Return the line number and the cells of the first row that is not blank, and the chunks of the rows after it."""
    for line_numbers, chunk in chunks:
        if isinstance(chunk, _Columns) and len(line_numbers) > 1:  # the usual header is the first row, and the rest can stay joined
            firsts, _, rests = zip(*(column.partition(JOINER) for column in chunk.joined))
            if not _is_blank(cells := [cell.strip() for cell in firsts]):
                return int(line_numbers[0]), cells, chain([(line_numbers[1:], _Columns(list(rests)))], chunks)
        rows = _as_rows(chunk)
        for index, row in enumerate(rows):
            cells = [cell.strip() for cell in row]
            if not _is_blank(cells):
                rest_of_chunk = (line_numbers[index + 1 :], rows[index + 1 :])
                return int(line_numbers[index]), cells, chain([rest_of_chunk], chunks)
    raise _no_rows(source)


def _data_rows(line_numbers: Any, rows: Rows, source: str, header: Sequence[str], width: int) -> Chunk:
    """Return the rows without blank rows, comments and repeated headers, padded to ``width``. Raises ValueError for a bad row."""
    kept = []
    named_width = _named_width(header)
    for index, row in enumerate(rows):
        cells = [cell.strip() for cell in row]
        if _is_blank(cells) or cells == header:
            continue
        first = next(filter(None, cells))  # the first cell that is not empty
        if _TOTALS_CELL.fullmatch(first):
            raise ValueError(f"{source}:{line_numbers[index]}: {first!r} looks like a totals row; remove it, or rename it if it is data")
        if any(cells[width:]) or len(cells) < named_width:
            hint = "quote a cell that contains the separator" if len(cells) > width else "it is cut off, or lacks an empty cell's separator"
            raise ValueError(f"{source}:{line_numbers[index]}: the row has {len(cells)} cells; expected {width} ({hint})")
        kept.append(index)
    padded_rows = [rows[index][:width] + [""] * (width - len(rows[index])) for index in kept]
    return line_numbers[kept], padded_rows


def from_memory(table: Any, source: str = "<rows>", piece: Piece = WHOLE_TABLE) -> Grid:
    """Return the grid of a DataFrame, an Arrow table, a dict of columns, or an iterable of rows that are dicts.

    Its rows are numbered in place of lines. ``piece`` says where they are in a longer table.
    """
    named_columns = _named_columns(table, source)
    lengths = {len(values) for _, values in named_columns}
    if len(lengths) > 1:
        raise ValueError(f"{source}: the columns have from {min(lengths):,} to {max(lengths):,} values; expected equally many")
    header = [str(name) for name, _ in named_columns]
    columns = [Cells.of(values) for _, values in named_columns]
    row_count = max(lengths, default=0)
    if not row_count:
        raise _no_rows(source)
    lines = piece.rows_before + np.arange(1, row_count + 1)
    return Grid(source, header, 0, columns, lines, is_piece=piece.is_partial, rows_before=piece.rows_before)


def _named_columns(table: Any, source: str) -> list[tuple[Any, Any]]:
    """Return (name, values) for each column. Libraries are recognized by their attributes, so that none has to be imported."""
    is_pandas = hasattr(table, "iloc")
    if is_pandas or hasattr(table, "column_names"):  # the latter is pyarrow
        pairs = table.items() if is_pandas else zip(table.column_names, table.columns)
        return [(name, _exact(column, column.to_numpy())) for name, column in pairs]
    if hasattr(table, "to_dict") or _is_dict_of_columns(table):
        columns = table if isinstance(table, Mapping) else table.to_dict()
        return [(name, _exact(values, np.asarray(values)) if hasattr(values, "dtype") else values) for name, values in columns.items()]
    rows = list(table) if isinstance(table, Iterable) else [table]
    if not all(isinstance(row, Mapping) for row in rows):
        raise ValueError(f"{source}: expected a path, a DataFrame, or dicts from column name to value")
    names = dict.fromkeys(name for row in rows for name in row)  # in order of first appearance
    return [(name, [row.get(name) for row in rows]) for name in names]


def _exact(column: Any, array: Any) -> Any:
    """Return the values of a column without loss of precision.

    ``array`` is the column as numpy has it. If an integer column has a null, that is an array of floats, which rounds integers from 2^53
    on. In that case, return the column's own values.
    """
    is_arrow = hasattr(column, "to_pylist")
    is_integer = "int" in str(column.type if is_arrow else column.dtype).lower()
    if not is_integer or array.dtype.kind != "f" or not (np.abs(array) >= 2**53).any():
        return array
    return column.to_pylist() if is_arrow else list(column)


def _is_dict_of_columns(table: Any) -> bool:
    return isinstance(table, Mapping) and all(isinstance(values, list | tuple) or np.ndim(values) == 1 for values in table.values())
