"""The columns of a results ``Table``: their three representations, conversions between them, and their encoding as CSV.

A column is a list, a numpy array, or a ``DictEncoded``, which stores each distinct value only once.
"""

import json
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, Self

import numpy as np
import orjson

from kubesim.api.resources import CPU
from kubesim.workload.traces.trace import NEVER

FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r")


class DictEncoded(NamedTuple):
    """A dictionary-encoded column: ``codes`` is an array of indices into ``values``, with -1 for a missing value."""

    codes: Any
    values: Sequence[Any]

    @classmethod
    def of(cls, items: Iterable[Any]) -> Self:
        """Encode hashable values."""
        numbers: dict[Any, int] = {}
        codes = [-1 if item is None else numbers.setdefault(item, len(numbers)) for item in items]
        return cls(np.array(codes, np.int32), list(numbers))

    def decoded(self) -> Any:
        """Return an array of objects."""
        if 8 * len(self.codes) < len(self.values):  # with few rows, avoid converting all the values
            return object_array([None if code < 0 else self.values[code] for code in self.codes.tolist()])
        return object_array([*self.values, None])[self.codes]

    def where(self, test: Callable[[Any], object]) -> Any:
        """Return a bool array that is True for each row whose value is present and passes ``test``."""
        return np.array([*map(bool, map(test, self.values)), False]).take(self.codes)


Column = list[Any] | np.ndarray | DictEncoded  # NaN is a missing value in an array of floats


def object_array(values: Sequence[Any]) -> Any:
    """Return a one-dimensional array of dtype object with these values."""
    return np.fromiter(values, object, len(values))


def as_list(column: Column) -> list[Any]:
    """Return a column as a list of Python values, with None for a missing value."""
    if isinstance(column, DictEncoded):
        return as_list(column.decoded())
    if not isinstance(column, np.ndarray):
        return column
    if column.dtype.kind == "f" and (is_missing := np.isnan(column)).any():
        column = np.where(is_missing, np.array(None), column)
    return column.tolist()


def as_array(column: Column) -> Any:
    """Return a column as an array: numeric or bool if possible, with NaN for a missing number, and otherwise of dtype object."""
    if isinstance(column, DictEncoded):
        return column.decoded()
    if isinstance(column, np.ndarray):
        return column
    types = set(map(type, column))
    if types in ({bool}, {int}):
        return np.array(column)
    return np.array(column, float) if types <= {int, float, type(None)} else object_array(column)


def take_rows(column: Column, rows: Any) -> Column:
    """Return some rows of a column."""
    return DictEncoded(column.codes[rows], column.values) if isinstance(column, DictEncoded) else column[rows]


def csv_cells(column: Column) -> list[bytes]:
    """Return the encoded cells of a slice of a column."""
    if isinstance(column, np.ndarray) and column.dtype.kind in "if":
        # orjson formats numbers fastest. Strip the brackets from its array, and turn null (from NaN) into an empty cell.
        json_array = orjson.dumps(np.ascontiguousarray(column), option=orjson.OPT_SERIALIZE_NUMPY)
        return json_array[1:-1].replace(b"null", b"").split(b",")
    if isinstance(column, np.ndarray) and column.dtype.kind == "b":
        column = DictEncoded(column.astype(np.int8), [False, True])
    if not isinstance(column, DictEncoded):
        return list(map(csv_cell, column))
    used_codes, codes = np.unique(column.codes, return_inverse=True)  # each distinct value is encoded once
    cells = [b"" if code < 0 else csv_cell(column.values[code]) for code in used_codes.tolist()]
    return as_list(object_array(cells)[codes])


def csv_cell(value: Any) -> bytes:
    """Return one cell. Text that a spreadsheet would run as a formula gets a leading apostrophe."""
    if isinstance(value, str):
        text = f"'{value}" if value.lstrip(" ").startswith(FORMULA_STARTS) else value
    elif value is None:
        text = ""
    else:
        text = json.dumps(value) if isinstance(value, list | dict) else str(value)
    if "," in text or '"' in text or "\n" in text or "\r" in text:
        text = '"' + text.replace('"', '""') + '"'
    return text.encode()


def seconds(times_ns: Any, since_ns: Any = 0) -> Any:
    """Convert times in nanoseconds to seconds after ``since_ns``. ``NEVER``, which marks an event that did not happen, becomes NaN."""
    result = (times_ns - since_ns) / 1e9
    result[times_ns == NEVER] = np.nan
    return result


def unit_of(resource: str) -> int:
    """Return the amount of a resource that the tables show as 1."""
    return 1000 if resource in (CPU, "gpu") else 1


def in_units(resource: str, amounts: Any) -> Any:
    """Convert cpu and gpu from thousandths to cores and devices. Return any other resource unchanged."""
    if unit_of(resource) == 1:
        return amounts
    # A broadcast constant has zero strides. Keep it broadcast, to save memory.
    return amounts / 1000 if any(amounts.strides) else np.broadcast_to(amounts[:1] / 1000, len(amounts))
