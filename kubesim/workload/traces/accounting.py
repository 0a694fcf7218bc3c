"""How much work a trace's file holds, and how much of it is left out and why."""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.kernel.time import HOUR

Amounts = NDArray[np.int64] | NDArray[np.float64]


class Tally(NamedTuple):
    """Some rows of a trace. The hours are None if the rows do not tell them; a job without a duration has none."""

    reason: str
    rows: int
    core_hours: float | None
    gpu_hours: float | None


class Work(NamedTuple):
    """What each of some jobs requests in all, and for how long. A negative duration counts as 0."""

    millicores_J: Amounts
    gpu_milli_J: Amounts
    duration_ns_J: Amounts

    def tally(self, reason: str, jobs: NDArray[np.intp] | NDArray[np.bool_] | slice = slice(None)) -> Tally:
        """Return the sums of some of the jobs."""
        hours_J = np.maximum(self.duration_ns_J[jobs], 0) / HOUR
        cores, gpus = (_total(hours_J * amount_J[jobs]) / 1000 for amount_J in (self.millicores_J, self.gpu_milli_J))
        return Tally(reason, len(hours_J), cores, gpus)


def _total(values: NDArray[np.float64]) -> float:
    """A sum in the order of the values, so that machines with different vector units agree."""
    return float(values.cumsum()[-1]) if len(values) else 0.0


def added(reason: str, tallies: Iterable[Tally]) -> Tally:
    """Return the sum of some tallies. Hours that are not known count as 0."""
    _, rows, cores, gpus = zip(*tallies)
    return Tally(reason, sum(rows), float(sum(filter(None, cores))), float(sum(filter(None, gpus))))
