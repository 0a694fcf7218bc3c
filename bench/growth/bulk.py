"""``python -m bench growth bulk``: check that what works for a few objects works for thousands.

Each row of bulk_rows.py runs at two sizes, and each of its operations must reach its end state at both. The objects are independent, so the
virtual time must not grow with their number, and the writes and reconciles may grow only in proportion. The tests check that at 12 and 48
objects. This command runs 1,200 and 5,000, and also fails if four times the objects cost over five times the CPU time.

Words select rows, as in ``python -m bench growth bulk claims nodes``.
"""

import gc
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from bench.growth.bulk_operations import operations_of
from bench.growth.bulk_rows import ROWS, Row
from kubesim import Cluster

BULK_WORDS = list(ROWS)
SIZES = (1200, 5000)
GROWTH_MAX = 1.25  # the factor by which a cost per object may grow from the small size to the large one
SLACK_CPU_SECONDS = 0.1
SLACK_VIRTUAL_SECONDS = 10  # if a Pod happens to pull an image, the next status of its node follows so much later
SECONDS_PER_WRITE = 0.01  # a controller sends 100 updates a second (--kube-api-qps)
ROUND_TRIP_SECONDS = 0.03  # with three control planes, the loop over the objects waits for each response
# These operations take one node after another, each in so many virtual seconds.
SERIAL_SECONDS = {
    "fail": 10,  # --node-eviction-rate=0.1
    "drain": 5,  # kubectl empties one node after another, and looks every five seconds
}


class Cost(NamedTuple):
    """What one operation on ``size`` objects took, until the cluster had converged."""

    operation: str
    size: int
    cpu_seconds: float
    virtual_seconds: float
    writes: int  # also those that failed
    reconciles: int


def _totals(cluster: Cluster) -> tuple[float, float, int, int]:
    routes = cluster.write_routes()
    writes = routes.trusted + routes.events + sum(routes.pipeline.values())
    reconciles = sum(worker.reconcile_count for worker in cluster.parts.controllers.workers)
    return time.process_time(), cluster.virtual_seconds, writes, reconciles


def costs_of(row: Row, size: int, seed: int = 1) -> Iterator[Cost]:
    """Run the operations of a row, and check the end state of each."""
    with operations_of(row, size, seed) as operations:
        for operation in row.operations:
            before = _totals(operations.cluster)
            check = getattr(operations, operation)()
            operations.cluster.run_until_converged("100h")
            differences = [total - earlier for total, earlier in zip(_totals(operations.cluster), before)]
            check()
            yield Cost(operation, size, *differences)


def excesses(small: Cost, large: Cost) -> list[str]:
    """Return a sentence for each count that grows too fast. Unlike CPU time, these are the same in every run."""
    found = []
    seconds_each = SERIAL_SECONDS.get(large.operation, 0) + ROUND_TRIP_SECONDS
    allowed_seconds = SLACK_VIRTUAL_SECONDS + seconds_each * large.size + SECONDS_PER_WRITE * large.writes
    if large.virtual_seconds > small.virtual_seconds + allowed_seconds:
        found.append(f"{large.operation} takes {small.virtual_seconds:,.1f} and then {large.virtual_seconds:,.1f} virtual seconds")
    for count in ("writes", "reconciles"):
        small_each = getattr(small, count) / small.size
        large_each = getattr(large, count) / large.size
        if large_each > GROWTH_MAX * small_each + 1:
            found.append(f"{large.operation} needs {small_each:,.1f} and then {large_each:,.1f} {count} for each object")
    return found


def _timed_costs(row: Row, size: int, seed: int) -> list[Cost]:
    """Run a row with Python's garbage collector off, since a full collection would fall on any one operation."""
    gc.collect()
    gc.disable()
    try:
        return list(costs_of(row, size, seed))
    finally:
        gc.enable()


def judge_bulk(words: Sequence[str], size: int | None, seed: int) -> Iterator[tuple[bool, str]]:
    """Yield whether each operation has passed, and a line that gives its costs. Naming no row selects all."""
    sizes = (size // 4, size) if size else SIZES
    for name in words or ROWS:
        _timed_costs(ROWS[name], 8, seed)  # imports do not count
        for small, large in zip(*[_timed_costs(ROWS[name], each, seed) for each in sizes]):
            problems = excesses(small, large)
            if large.cpu_seconds > GROWTH_MAX * small.cpu_seconds * large.size / small.size + SLACK_CPU_SECONDS:
                problems.append("its CPU time grows faster than its size")
            costs = f"{small.cpu_seconds:.2f} CPU s for {small.size:,}, {large.cpu_seconds:.2f} for {large.size:,}"
            yield not problems, "; ".join([f"{name} {large.operation}: {costs}", *problems])
