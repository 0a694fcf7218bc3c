"""``Cells``: compact storage for one unparsed column of a table, such as a CSV trace with millions of rows."""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import accumulate, chain, count
from math import isnan
from typing import Any, Self

import numpy as np

from kubesim._core.tables.columns import cell_count, is_compact, number_cells, parse_decimals, take_cells
from kubesim._core.tables.job_arrays import as_printed
from kubesim._core.tables.times import parse_times
from kubesim.workload.traces.csv_rows import EMPTY

JOINER = "\0"  # separates the cells within a chunk
CHUNK_ROWS = 512  # the cells per chunk; reading this few rows at a time allocates too little to trigger Python's garbage collector
MISSING = np.iinfo(np.int64).min  # the time of an empty cell
TIME_NS_MAX = 2**62  # later times are clipped to it
_NAN_FOR_EMPTY = dict.fromkeys(EMPTY, "nan")
_PRINTED_NULLS = frozenset(("nan", "NaN", "NaT", "<NA>"))  # of numpy, decimal and pandas
_TRUTH_TEXTS = np.array(["False", "True"], object)


class Cells:
    """A column of either numbers or text.

    Numbers are stored in ``array``, with NaN for an empty cell. Text is stored in ``chunks``: strings of many cells joined by ``JOINER``,
    which take a tenth of the memory of separate strings.
    """

    def __init__(self, chunks: Sequence[str] = (), array: Any = None) -> None:
        self.chunks = chunks
        self.array = array

    @classmethod
    def of(cls, values: Any) -> Self:
        """Return the cells for an array or a sequence of any values."""
        if isinstance(values, np.ndarray) and values.dtype.kind in "iuf":  # integers or floats
            return cls(array=as_printed(values) if values.dtype == np.float32 else values)
        if isinstance(values, np.ndarray) and values.dtype.kind == "m":  # timedelta64
            # A negative time stays a bare number, and NaT becomes NaN.
            values = [f"{seconds!r}s" if seconds >= 0 else seconds for seconds in (values / np.timedelta64(1, "s")).tolist()]
        elif isinstance(values, np.ndarray) and values.dtype.kind == "M":  # datetime64
            values = np.where(np.isnat(values), "", np.datetime_as_string(values, "us")).tolist()
        elif type(values) is np.ndarray and values.dtype == bool and values.ndim == 1:  # many times as fast as cell by cell
            values = _TRUTH_TEXTS[values.astype(np.intp)].tolist()
        elif isinstance(values, np.ndarray):
            values = values.tolist()
        texts = list(values)
        if not {*map(type, texts)} <= {str} or JOINER in "".join(texts):
            texts = [value.replace(JOINER, " ") if isinstance(value, str) else _text(value) for value in texts]
        return cls(_in_chunks(texts))

    @classmethod
    def concatenated(cls, parts: Sequence["Cells"]) -> Self:
        """Return the cells of all parts, without what those have cached."""
        arrays = [part.array for part in parts]
        if all(array is not None and array.dtype == arrays[0].dtype for array in arrays):
            return cls(array=np.concatenate(arrays))
        return cls([chunk for part in parts for chunk in part.joined()])

    def __getitem__(self, row: int) -> str:
        if self.array is not None:
            return _text(self.array[row].item())
        chunk = bisect_right(self._starts, row) - 1
        return self.chunks[chunk].split(JOINER)[row - self._starts[chunk]].strip()

    @property
    def row_count(self) -> int:
        return self._starts[-1] if self.array is None else len(self.array)

    @cached_property
    def _starts(self) -> list[int]:
        """The index of the first row of each chunk."""
        return [0, *accumulate(map(cell_count, self.chunks))]

    @property
    def head(self) -> "Cells":
        """The first cells, as a sample that is quick to parse. A column of numbers needs no parsing, and is returned whole."""
        return Cells(self.chunks[:2], self.array)

    def joined(self) -> Iterator[str]:
        """Yield the column as chunks of text, even if it stores numbers."""
        if self.array is None:
            yield from self.chunks
        else:
            for start in range(0, len(self.array), CHUNK_ROWS):
                yield JOINER.join(map(_text, self.array[start : start + CHUNK_ROWS].tolist()))

    def texts(self) -> Iterator[str]:
        """Yield each cell without surrounding blanks."""
        # A compact chunk is ASCII without blanks, so its cells need no stripping.
        parts = (chunk.split(JOINER) if is_compact(chunk) else map(str.strip, chunk.split(JOINER)) for chunk in self.joined())
        return chain.from_iterable(parts)

    def has_blanks(self) -> bool:
        """Return whether any cell has no value at all."""
        if self.array is not None:
            return self.array.dtype.kind == "f" and bool(np.isnan(self.array).any())
        return any(JOINER * 2 in f"{JOINER}{chunk}{JOINER}" for chunk in self.chunks)

    def has(self, text: str) -> bool:
        """Return whether any text cell contains ``text``."""
        return any(text in chunk for chunk in self.chunks)

    @cached_property
    def as_floats(self) -> Any:
        """The cells as floats if each is empty (NaN) or a finite number without units or digit grouping; otherwise None."""
        if self.array is not None:
            return None if np.isinf(self.array).any() else self.array.astype(float, copy=False)
        try:
            numbers = np.concatenate([[], *map(_floats, self.chunks)])
        except ValueError:
            return None
        return None if np.isinf(numbers).any() else numbers

    @cached_property
    def as_times(self) -> Any:
        """The cells as nanoseconds if each is an ISO timestamp, a duration such as 1-02:03:04, or empty (``MISSING``); otherwise None."""
        return parse_times(JOINER.join(self.chunks)) if self.chunks else None

    def times_in(self, unit: str) -> Any:
        """Return ``as_times``, unless the column's unit is a date format that may give the same cells another meaning."""
        return None if unit.startswith("%Y-") else self.as_times

    @cached_property
    def factorized(self) -> tuple[Any, list[str]]:
        """The column as (codes, texts): ``texts`` has the distinct cells, with "" for an empty one, and ``codes`` indexes it per row."""
        if self.array is not None:
            numbers, codes = np.unique(self.array, return_inverse=True)
            texts = list(map(_text, numbers.tolist()))
        elif self.chunks and (numbered := number_cells(JOINER.join(self.chunks))):  # compiled, for ASCII without blanks
            codes, texts = numbered
        else:
            index: dict[str, int] = defaultdict(count().__next__)  # each new text gets the next number
            codes = np.fromiter(map(index.__getitem__, self.texts()), np.int64)
            texts = list(index)
        return codes, ["" if text.lower() in EMPTY else text for text in texts]

    def take(self, rows: Any) -> "Cells":
        """Return the cells with these indices."""
        if self.array is not None:
            return Cells(array=self.array[rows])
        if (chunks := take_cells(JOINER.join(self.chunks), np.ascontiguousarray(rows, np.int64), CHUNK_ROWS)) is not None:
            return Cells(chunks)
        # The compiled ``take_cells`` handles only ASCII without blanks.
        texts = np.fromiter(self.texts(), object)[rows].tolist()
        return Cells(_in_chunks(texts))


def text_of_cell(value: Any) -> str:
    """Return the text that a cell with this value is read as, such as "7" for 7.0."""
    _, texts = Cells.of([value]).factorized
    return texts[0]


def _in_chunks(texts: list[str]) -> list[str]:
    return [JOINER.join(texts[start : start + CHUNK_ROWS]) for start in range(0, len(texts), CHUNK_ROWS)]


def _text(value: Any) -> str:
    """Return a value as a CSV file would have it: 3.0 is "3", a null is "", a list is its items, and a dict is "key=value" words."""
    if isinstance(value, float):
        if value.is_integer() and abs(value) < 1e16:
            return str(int(value))
        return "" if isnan(value) else str(value)
    if value is None:
        return ""
    if isinstance(value, (int, str)):
        return str(value)
    if isinstance(value, bytes):  # text from a Parquet file that does not mark it as such
        return value.decode(errors="replace").replace(JOINER, " ")
    if isinstance(value, Mapping):
        return _pairs_text(value.items())
    if isinstance(value, np.ndarray) and not value.ndim:
        return _text(value[()])
    if isinstance(value, list | tuple | np.ndarray):
        return _pairs_text(value) if all(map(_is_label, value)) else " ".join(map(_text, value))
    text = str(value)
    return "" if text in _PRINTED_NULLS else text


def _is_label(item: Any) -> bool:
    """Whether this is a key and its text, as in the list that Arrow returns for a map."""
    return type(item) is tuple and len(item) == 2 and isinstance(item[0], str) and isinstance(item[1], str | None)


def _pairs_text(pairs: Iterable[tuple[Any, Any]]) -> str:
    """Return "key=value" words. A struct has the keys of all rows, with a null for each that this row lacks."""
    return " ".join(f"{key}={item}" for key, item in pairs if item is not None)


def _floats(chunk: str) -> Any:
    """Convert a chunk to an array of floats, with NaN for an empty cell. Raises ValueError if a cell is not a plain number."""
    numbers = parse_decimals(chunk)  # the compiled fast path, for simple decimals only
    if numbers is not None:
        return numbers
    if "_" in chunk or not chunk.isascii():  # float() would accept "1_000", and digits of any script
        raise ValueError
    cells = chunk.lower().split(JOINER)
    return np.fromiter(map(float, map(_NAN_FOR_EMPTY.get, cells, cells)), float)  # ``get(cell, cell)``: "nan" or the cell itself
