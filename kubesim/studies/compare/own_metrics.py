"""The metrics that a user adds to ``compare``."""

from collections.abc import Callable, Mapping
from math import isfinite
from numbers import Integral, Real
from typing import Literal

from kubesim.callables import check_plain
from kubesim.results import Results
from kubesim.results.metrics import HIGHER, LOWER, METRICS, NEITHER, RESOURCE_METRICS

Measure = Callable[[Results], float | None]
OwnMetric = Measure | tuple[Measure, Literal["lower", "higher"]]
OwnMetrics = dict[str, tuple[Measure, int]]  # with the direction that is better
DIRECTIONS = "directions"  # the column of the runs that has them
RESERVED = ("variant", "seed", "error", "mode", "mode_reason", "details", "warnings", "owners", DIRECTIONS)


def read_metrics(metrics: Mapping[str, OwnMetric] | None) -> OwnMetrics:
    """Return each metric's function and direction. Raises ValueError."""
    if not isinstance(metrics, Mapping | None):
        raise ValueError(f"metrics is {metrics!r}; expected a dict from name to a function of a run's Results")
    found = {}
    for name, given in (metrics or {}).items():
        if not isinstance(name, str) or name in (*METRICS, *RESERVED) or name.rpartition("_")[2] in RESOURCE_METRICS:
            raise ValueError(f"metrics: the name {name!r} is taken, or ends like a built-in one; expected another")
        function, better = given if isinstance(given, tuple) and len(given) == 2 else (given, None)
        check_plain(f"the metric {name}", function)
        if better not in (None, "lower", "higher"):
            raise ValueError(f'the metric {name} is better if {better!r}; expected "lower" or "higher"')
        found[name] = function, {None: NEITHER, "lower": LOWER, "higher": HIGHER}[better]
    return found


def measure(metrics: OwnMetrics, results: Results) -> dict[str, object]:
    """Return the columns that the metrics add to a run. Raises ValueError for a value that is no number."""
    values: dict[str, object] = {}
    for name, (function, _) in metrics.items():
        value: object = function(results)
        if not isinstance(value, Real | None):
            raise ValueError(f"the metric {name} is {value!r:.60}; expected a number or None")
        values[name] = None if value is None or not isfinite(value) else int(value) if isinstance(value, Integral) else float(value)
    return values | ({DIRECTIONS: {name: better for name, (_, better) in metrics.items()}} if metrics else {})
