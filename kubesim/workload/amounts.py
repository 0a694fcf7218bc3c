"""The values of a demand. Amounts are floats: cores, bytes, or a custom metric's own unit."""

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping
from numbers import Real
from pathlib import Path
from typing import Any, NamedTuple

from kubesim.api import quantity

AMOUNT_MAX = 1e18
Amount = float | str
Function = Callable[[float], Amount]
DemandSource = Amount | Function | Path | Mapping[Any, Any] | Iterable[Any]


class Steps(NamedTuple):
    """A time series, with ascending times since the cluster's start. Before the first time, the first value holds."""

    times_ns: tuple[int, ...]
    values: tuple[float, ...]

    def at(self, time_ns: int) -> tuple[float, int | None]:
        """The value at a time, and the time of the next row."""
        index = bisect_right(self.times_ns, time_ns)
        return self.values[max(index - 1, 0)], self.times_ns[index] if index < len(self.times_ns) else None

    @property
    def end_ns(self) -> int:
        """The end of the series, assuming that the last row lasts as long as the one before it."""
        return 2 * self.times_ns[-1] - self.times_ns[-2:][0]


def read_amount(value: object) -> float:
    """A number or a quantity such as ``"500m"``. Raises ValueError with what was expected."""
    amount = math.nan
    if isinstance(value, float | int | Real) and not isinstance(value, bool):
        amount = float(value)
    elif isinstance(value, str) and quantity.is_quantity(value):
        amount = quantity.parse(value).nanos / quantity.NANO
    if not 0 <= amount <= AMOUNT_MAX:
        raise ValueError(f'expected a number from 0 to {AMOUNT_MAX:g}, or a quantity such as "500m"')
    return amount
