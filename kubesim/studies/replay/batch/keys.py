"""Compute the sort keys of the jobs that wait in a batch queue during the replay of a workload trace. The smallest key goes first.

Some orders never change, and are computed once: a user's ``order`` function, "fifo" and "sjf" (shortest job first). A user's ``rank``
function is called each time the queue is scanned for jobs to start. The compiled queue measures the keys of "srtf" (shortest remaining time
first) and "las" (least attained service) by itself, and keeps the fair shares of "drf" and "fairshare". The built-in orders sort by
priority first.

An array with the suffix ``_Q`` has an entry for each job that is queued now, and one with ``_J`` for each job of the trace.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.jobs import ELAPSED, REMAINING
from kubesim._core.batch.orders.holdings import HeldResource
from kubesim._core.batch.orders.rank_formulas import BY_JOB, BY_OWNER, BY_POSITION, Source
from kubesim._core.batch.orders.ranking import Ranking
from kubesim.api.resources import PODS
from kubesim.errors import PluginError
from kubesim.interruptions import raise_if_interruption
from kubesim.kernel.time import SECOND
from kubesim.scheduler import RankFunction
from kubesim.scheduler.state import Floats, Ints
from kubesim.studies.replay.batch.jobs import JobColumns, Order, priority_of
from kubesim.studies.replay.batch.options import BatchQueue
from kubesim.studies.replay.batch.state import QueuedJobs, QueueState

MEASURES = {"srtf": REMAINING, "las": ELAPSED}  # what each built-in key sorts by
FIXED_COLUMNS = ("arrival", "duration", "time_limit", "estimate", "priority")  # ``JobColumns`` has these attributes of ``QueuedJobs``


class SortKeys:
    """The sort keys of the queued jobs.

    Attributes:
        fixed_position_J: Each job's position in the order, or None if each decision must read that from the order.
        is_fixed: Whether two jobs are always in the same order. In an open run, their positions may be unknown even so.
        rank_function: The user's rank, or None.
    """

    def __init__(self, queue: BatchQueue, columns: JobColumns, state: QueueState) -> None:
        self._columns = columns
        self._state = state
        self._rank = queue.rank
        self.rank_function = RankFunction(queue.rank) if callable(queue.rank) else None
        self.is_fixed = queue.order is not None or queue.rank in (None, "fifo", "sjf")
        self.fixed_position_J: Ints | None = None
        if queue.order is not None:
            self.fixed_position_J = _positions_by_order(queue.order, columns)
        elif queue.rank in (None, "fifo"):
            self.fixed_position_J = self.default_positions()
        elif queue.rank == "sjf" and not columns.trace.takes_jobs:
            self.fixed_position_J = _sort_positions([-columns.priority_J, columns.duration_J])

    def default_positions(self) -> Ints:
        """Return the positions in the default order. In an open run they go by priority, and readers break ties by arrival."""
        trace = self._columns.trace
        if not trace.takes_jobs:
            return fifo_positions(self._columns)
        return self._columns.derived.by_template(lambda template: -priority_of(trace, template))

    def source(self) -> Ints | int | Ranking:
        """Return where a ``RankedOrder`` gets the keys from."""
        if self.fixed_position_J is not None:
            return self.fixed_position_J
        if self.rank_function is None:
            return MEASURES[str(self._rank)]
        jobs_of = partial(QueuedJobs, self._state)
        owner_count = len(self._columns.trace.owners)
        return Ranking(self._columns.owner_J, owner_count, self.rank_function, self, jobs_of, self._state._holdings_read)

    def record(self, jobs_Q: Ints, now: float) -> Any:
        """Return the recording of the rank function for some jobs."""
        assert self.rank_function is not None
        return self.rank_function.record(QueuedJobs(self._state, jobs_Q), now, self._state._allocatable.__contains__)

    def source_of(self, name: str, arguments: tuple[Any, ...]) -> Source:
        """Return where a formula finds an attribute of ``QueuedJobs``, or the result of a method."""
        state = self._state
        if name == "__getitem__":
            header = arguments[0]
            is_extra = header in self._columns.trace.other_columns
            return Source(BY_JOB, self._columns.extra_column_J(header)) if is_extra else self.source_of(header, ())
        if name in FIXED_COLUMNS:
            return Source(BY_JOB, getattr(self._columns, f"{name}_J"))
        if name == "request":
            return Source(BY_JOB, self._columns.requests_J[arguments[0]])
        if name == "pods":
            return Source(BY_JOB, self._columns.derived.job_requests([PODS]).ravel())
        if name == "owner_usage":
            return Source(BY_OWNER, state._usage(arguments[0], (*arguments, None)[1]).of_owners)
        if name == "owner_allocated":
            held = state._holdings(arguments[0])
            return Source(BY_OWNER, held.view(), held.unit) if isinstance(held, HeldResource) else Source(BY_OWNER, held.of_owners)

        def read(jobs_Q: Ints) -> Floats:
            found = getattr(QueuedJobs(state, jobs_Q), name)
            return np.ascontiguousarray(found(*arguments) if arguments else found, float)

        return Source(BY_POSITION, read)

    def failure(self, error: Exception, now_ns: int) -> PluginError:
        """Return the error for a call of the rank function that has failed."""
        name = getattr(self._rank, "__name__", "function")
        return PluginError(f"the queue's rank {name} fails at {now_ns / SECOND:g} s: {error!r}")

    def as_floats(self, keys: object, jobs_Q: Ints) -> Floats:
        """Convert the result of a rank function, an array or a tuple of arrays, to one float per job that sorts in the same order."""
        if isinstance(keys, tuple) and keys and np.ndim(keys[0]):  # a tuple of arrays; one of scalars counts as a single array, below
            return _sort_positions([self._validated_array(each, jobs_Q) for each in keys]).astype(float)
        key_Q = self._validated_array(keys, jobs_Q)
        # Keys that are not floats are replaced by their positions, since strings and large integers do not convert exactly.
        return np.array(key_Q if key_Q.dtype.kind == "f" else _sort_positions([key_Q]), float)

    def _validated_array(self, keys: object, jobs_Q: Ints) -> NDArray[Any]:
        key_Q = np.asarray(keys)
        if key_Q.shape != jobs_Q.shape:
            raise ValueError(f"it returned {keys!r:.60}, of shape {key_Q.shape}; expected a key for each of {len(jobs_Q)} jobs")
        is_nan_Q = key_Q != key_Q  # noqa: PLR0124 (only NaN differs from itself)
        if np.count_nonzero(is_nan_Q):
            raise ValueError(f"the key of the job at {self._columns.trace.location(jobs_Q[is_nan_Q.argmax()])} is NaN")
        return key_Q


def fifo_positions(columns: JobColumns) -> Ints:
    """Return each job's position in the default order: by priority, and then by arrival."""
    if not np.count_nonzero(columns.priority_J):
        return np.arange(len(columns.priority_J), dtype=np.int64)
    return _sort_positions([-columns.priority_J])


def _sort_positions(keys: Sequence[NDArray[Any]]) -> Ints:
    """Return each row's position after a stable sort by the first array of ``keys``, then by the second, and so on."""
    return _inverse_permutation(np.lexsort(keys[::-1]))


def _inverse_permutation(order: Sequence[int] | NDArray[np.intp]) -> Ints:
    positions = np.empty(len(order), np.int64)
    positions[order] = np.arange(len(order))
    return positions


def _positions_by_order(order: Order, columns: JobColumns) -> Ints:
    """Call a user's ``order`` function on every job, and return each job's sorted position. Raises PluginError on failure."""
    name = getattr(order, "__name__", "function")
    keys = []
    for job in range(columns.trace.job_count):
        try:
            key = order(columns.job(job))
            if key is None or not key <= key:  # noqa: PLR0124 (NaN)
                raise TypeError(f"{key!r} cannot be sorted")
        except Exception as error:
            raise_if_interruption(error)
            hint = "; a function of (jobs, now) goes into BatchQueue(rank=...)" if "positional argument" in str(error) else ""
            raise PluginError(f"the queue's order {name} fails for the job at {columns.trace.location(job)}: {error!r}{hint}") from error
        keys.append(key)
    try:
        return _inverse_permutation(sorted(range(len(keys)), key=keys.__getitem__))
    except TypeError as error:
        raise PluginError(f"the keys of the queue's order {name} cannot be sorted: {error}") from error
