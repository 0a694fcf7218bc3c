"""The columns of a results ``Table``: their three representations, and conversions between them.

A column is a list, a numpy array, or a ``DictEncoded``, which stores each distinct value only once.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple, NoReturn, Self

import numpy as np

from kubesim.api.resources import CPU
from kubesim.workload.traces.trace import NEVER, Trace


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

    def is_in(self, *wanted: str) -> Any:
        """Return a bool array that is True for each row with one of these values. It suits a column of few values, such as phases."""
        return _is_wanted(tuple(self.values), wanted).take(self.codes)


@lru_cache(16)  # all direct replays have the same phases and reasons
def _is_wanted(values: tuple[str, ...], wanted: tuple[str, ...]) -> Any:
    return np.array([value in wanted for value in (*values, None)])


@dataclass(frozen=True)
class PodNames:
    """The function that builds the column "name" of a replay's Pods. A summary needs only a few names, and reads the fields instead."""

    trace: Trace
    pod_A: Any  # for each row, the index of its Pod in the trace

    def __call__(self) -> DictEncoded:
        """Return the column."""
        return DictEncoded(self.pod_A, self.trace.pod_names())


class ReadOnlyList(list[Any]):
    """A table's column as a list. Sorting it in place would part its values from their rows, so it refuses all changes."""

    __slots__ = ()

    def _refuse(self, *arguments: Any, **options: Any) -> NoReturn:
        raise TypeError("a column belongs to its table, and cannot be changed; use sorted(column) or list(column)")

    sort = reverse = append = extend = insert = remove = pop = clear = __setitem__ = __delitem__ = _refuse

    # As with a tuple, ``+=`` and ``*=`` give a new list.
    def __iadd__(self, other: Iterable[Any]) -> list[Any]:  # type: ignore[override,misc]
        return [*self, *other]

    def __imul__(self, count: Any) -> list[Any]:  # type: ignore[override,misc]
        return self * count

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (self.copy(),)  # a copy belongs to no table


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
    return DictEncoded(column.codes[rows], column.values) if isinstance(column, DictEncoded) else column[rows]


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
