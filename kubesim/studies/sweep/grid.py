"""Expand the ``grid`` and ``seeds`` arguments of ``sweep``, which runs a function once for each combination of arguments and each seed.

A *point* is one such combination. For example, the grid ``{"nodes": [10, 20], "zones": [1, 3]}`` has four points.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice, product
from pathlib import Path
from typing import Any, NamedTuple

from kubesim.cluster.config import SEED_MAX
from kubesim.studies.sweep.task import InputFile

RUNS_MAX = 100_000
Grid = Mapping[str, Any] | Sequence[Mapping[str, Any]]
Seeds = int | Iterable[int]


class Point(NamedTuple):
    """One combination of keyword arguments for the swept function, and the label that each has in the table of results."""

    arguments: dict[str, Any]
    labels: dict[str, Any]


def expand(grid: Grid, seeds: Seeds) -> tuple[list[Point], list[int]]:
    """Return the points and the seeds. Raises ValueError."""
    combinations: Iterable[Sequence[tuple[str, Any, Any]]]  # each point as (name, label, value) triples
    if isinstance(grid, Mapping):
        combinations = product(*(_axis(name, values) for name, values in grid.items()))
    elif grid and all(isinstance(point, Mapping) for point in grid):
        combinations = ([(name, _label(name, value), _argument(value)) for name, value in point.items()] for point in grid)
    else:
        raise ValueError(f"grid is {grid!r:.60}; expected a dict from argument name to its values, or a list of dicts of arguments")
    points = []
    for triples in islice(combinations, RUNS_MAX + 1):  # one more than the limit is enough to refuse a huge grid below
        arguments = {name: value for name, _, value in triples}
        labels = {name: label for name, label, _ in triples}
        points.append(Point(arguments, labels))
    seed_numbers = seed_list(seeds)
    if any(name in point.labels for point in points for name in ("seed", "error")):
        raise ValueError('"seed" and "error" are columns of the result; expected other names in the grid, and the seeds in seeds=')
    if len(points) * len(seed_numbers) > RUNS_MAX:
        raise ValueError(f"the grid and the seeds make too many runs; expected at most {RUNS_MAX:,}")
    return points, seed_numbers


def seed_list(seeds: Seeds) -> list[int]:
    """Return the seeds in ascending order; a count n means 0 to n - 1."""
    numbers = list(islice(seeds if isinstance(seeds, Iterable) else range(seeds), RUNS_MAX + 1))
    are_valid = all(hasattr(seed, "__index__") and 0 <= seed <= SEED_MAX for seed in numbers)
    if not numbers or not are_valid or len(set(numbers)) < len(numbers):
        raise ValueError(f"seeds is {seeds!r:.60}; expected a count of 1 or more, or different whole numbers from 0 on")
    return sorted(map(int, numbers))


def _axis(name: str, values: Any) -> list[tuple[str, Any, Any]]:
    """Return a (name, label, value) triple for each value of one argument of the grid."""
    pairs = labelled(values)
    if not pairs:
        raise ValueError(f"grid[{name!r}] is {values!r:.60}; expected a list of values, or a dict from label to value")
    return [(name, _label(name, label), _argument(value)) for label, value in pairs]


def labelled(values: Any) -> list[tuple[Any, Any]]:
    """Return (label, value) pairs from a dict of them, or from a list of values that are their own labels. Anything else gives none."""
    if isinstance(values, Mapping):
        return list(values.items())
    if isinstance(values, Iterable) and not isinstance(values, str | set | frozenset):
        return [(value, value) for value in islice(values, RUNS_MAX + 1)]
    return []


def _argument(value: Any) -> Any:
    """Return a value as it is sent to a worker process. The ``Path`` of a file is replaced by the file's name and content."""
    return InputFile(value.name, value.read_bytes()) if isinstance(value, Path) and value.is_file() else value


def _label(name: str, value: Any) -> Any:
    """Return a JSON-compatible label for a value. Functions and classes are labelled by their names."""

    def to_json(part: Any) -> Any:
        if hasattr(part, "__name__"):
            return part.__name__
        if " at 0x" in str(part):  # the default repr, whose address would differ in every run
            raise ValueError(f'a {type(part).__name__} has no name for the table; label it: grid={{"{name}": {{"label": value}}}}')
        return part.tolist() if hasattr(part, "tolist") else str(part)

    return json.loads(json.dumps(value, default=to_json))
