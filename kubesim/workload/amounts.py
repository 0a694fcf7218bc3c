"""The types that describe *demand*: the load on a workload over time, such as the CPU that its Pods use in total.

A demand is a constant, a function of time or a time series. Amounts are floats, in cores, bytes or the unit of a custom metric.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping
from numbers import Real
from pathlib import Path
from typing import Any, NamedTuple

from kubesim.api import quantity

AMOUNT_MAX = 1e18
EXPECTED_AMOUNT = f'a number from 0 to {AMOUNT_MAX:g}, or a quantity such as "500m"'
Amount = float | str
Function = Callable[[float], Amount]  # from virtual seconds to the demand at that time
DemandSource = Amount | Function | Path | Mapping[Any, Any] | Iterable[Any]


class StepSeries(NamedTuple):
    """A step function. Times are ascending and count from the cluster's start. The first value also applies before the first time."""

    times_ns: tuple[int, ...]
    values: tuple[float, ...]

    def at(self, time_ns: int) -> tuple[float, int | None]:
        """Return the value at ``time_ns``, and the time of the next step or None."""
        index = bisect_right(self.times_ns, time_ns)
        next_step_ns = self.times_ns[index] if index < len(self.times_ns) else None
        return self.values[max(index - 1, 0)], next_step_ns

    @property
    def end_ns(self) -> int:
        """The end of the series, assuming that the last step lasts as long as the one before it."""
        last_ns = self.times_ns[-1]
        previous_ns = self.times_ns[-2] if len(self.times_ns) > 1 else last_ns
        return last_ns + (last_ns - previous_ns)


def read_amount(value: object) -> float:
    """Convert a number, or a quantity such as ``"500m"``, to a float. Raises ValueError with a message that says what was expected."""
    amount = math.nan
    if isinstance(value, float | int | Real) and not isinstance(value, bool):
        amount = float(value)
    elif isinstance(value, str) and quantity.is_quantity(value):
        amount = quantity.parse(value).nanos / quantity.NANO
    if not 0 <= amount <= AMOUNT_MAX:
        raise ValueError(f"expected {EXPECTED_AMOUNT}")
    return amount
