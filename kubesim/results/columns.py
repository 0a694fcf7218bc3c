"""The forms in which a table holds a column, and how each becomes a list, an array or CSV cells."""

import json
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, Self

import numpy as np
import orjson

from kubesim.api.resources import CPU
from kubesim.workload.traces.trace import NEVER

FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r")


class Coded(NamedTuple):
    """Text as indices into ``values``; -1 is a missing value."""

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
        if 8 * len(self.codes) < len(self.values):
            return objects([None if code < 0 else self.values[code] for code in self.codes.tolist()])
        return objects([*self.values, None])[self.codes]

    def where(self, test: Callable[[Any], object]) -> Any:
        """Return whether each value is present and passes a test."""
        return np.array([*(bool(test(value)) for value in self.values), False])[self.codes]


Column = list[Any] | np.ndarray | Coded  # NaN is a missing value in an array of floats


def objects(values: Sequence[Any]) -> Any:
    """Return an array that holds the values as they are."""
    return np.fromiter(values, object, len(values))


def as_list(column: Column) -> list[Any]:
    """Return plain values, with None for a missing one."""
    if isinstance(column, Coded):
        return as_list(column.decoded())
    if not isinstance(column, np.ndarray):
        return column
    if column.dtype.kind == "f" and (is_missing := np.isnan(column)).any():
        column = np.where(is_missing, np.array(None), column)
    values: list[Any] = column.tolist()
    return values


def as_array(column: Column) -> Any:
    """Return numbers or flags as such, with NaN for a missing number, and anything else as objects."""
    if isinstance(column, Coded):
        return column.decoded()
    if isinstance(column, np.ndarray):
        return column
    types = set(map(type, column))
    if types in ({bool}, {int}):
        return np.array(column)
    return np.array(column, float) if types <= {int, float, type(None)} else objects(column)


def part(column: Column, rows: Any) -> Column:
    """Return some rows of a column."""
    return Coded(column.codes[rows], column.values) if isinstance(column, Coded) else column[rows]


def csv_column(column: Column) -> Column:
    """Return the column with its text quoted, so that ``csv_cells`` can take it in parts."""
    if isinstance(column, np.ndarray) and column.dtype.kind in "if":
        return column
    if isinstance(column, np.ndarray) and column.dtype.kind == "b":
        return Coded(column.astype(np.int8), [b"False", b"True"])
    if isinstance(column, Coded):
        return objects([*map(csv_cell, column.values), b""])[column.codes]
    return list(map(csv_cell, column))


def csv_cells(column: Column) -> list[bytes]:
    """Return the cells of a part of a ``csv_column``."""
    if isinstance(column, np.ndarray) and column.dtype.kind in "if":
        return orjson.dumps(np.ascontiguousarray(column), option=orjson.OPT_SERIALIZE_NUMPY)[1:-1].replace(b"null", b"").split(b",")
    return as_list(column)


def csv_cell(value: Any) -> bytes:
    """Return one cell. Text that a spreadsheet would run as a formula gets a leading apostrophe."""
    if isinstance(value, str):
        text = f"'{value}" if value.lstrip(" ").startswith(FORMULA_STARTS) else value
    else:
        text = "" if value is None else json.dumps(value) if isinstance(value, list | dict) else str(value)
    if "," in text or '"' in text or "\n" in text or "\r" in text:
        text = '"' + text.replace('"', '""') + '"'
    return text.encode()


def seconds(times_ns: Any, since_ns: Any = 0) -> Any:
    """Return times as seconds since another, with NaN for ``NEVER``."""
    return np.where(times_ns == NEVER, np.nan, (times_ns - since_ns) / 1e9)


def in_units(resource: str, amounts: Any) -> Any:
    """Return cpu in cores and gpu in devices, and any other resource as it is."""
    if resource not in (CPU, "gpu"):
        return amounts
    return amounts / 1000 if any(amounts.strides) else np.broadcast_to(amounts[:1] / 1000, len(amounts))
