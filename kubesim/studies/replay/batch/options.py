"""``BatchQueue``: the options of a queue that delays the jobs of a trace before they reach the scheduler, as Slurm or Kueue do.

This module also defines the built-in queues that ``replay(queue=...)`` accepts by name, and validates that argument.
"""

from collections.abc import Callable, Mapping
from math import isfinite
from numbers import Integral, Real
from typing import Any, Literal, NamedTuple

from kubesim._base.callables import check_sync_function
from kubesim.kernel.durations import Duration, Nanoseconds, duration_ns, long_duration_ns
from kubesim.studies.replay.batch.allocation import Allocator
from kubesim.studies.replay.batch.jobs import Order
from kubesim.studies.replay.batch.state import Rank
from kubesim.workload.traces.reading import SPAN_NS_MAX
from kubesim.workload.traces.tables.cells import text_of_cell

KUBERNETES = "kubernetes"
CONSERVATIVE = "conservative"
DRF = "drf"
FAIRSHARE = "fairshare"
SHARE_RANKS = (DRF, FAIRSHARE)
BUILT_IN_RANKS = ("fifo", "sjf", "srtf", "las", *SHARE_RANKS)
HALF_LIFE = "7d"


class BatchQueue(NamedTuple):
    """A queue in front of the scheduler. Each job has a sort key. The smallest key goes first, and ties go by order of arrival.

    Attributes:
        order: A function that returns a ``Job``'s sort key. It is called once for each job.
        backfill: With True (EASY backfilling), a later job may start if it does not delay the first job. With ``"conservative"``, it may
            start if it delays no earlier job.
        rank: An alternative to ``order`` that is evaluated for each pass over the queue. ``rank(jobs, now)`` receives ``QueuedJobs`` and
            the time in seconds. It returns an array of keys, or a tuple of arrays with the most significant first. ``rank`` may also
            name a built-in key: ``"fifo"`` (the default), ``"sjf"`` (duration), ``"srtf"`` (remaining time), ``"las"`` (time run so
            far), ``"drf"`` (the share that the job's owner holds) or ``"fairshare"`` (the share that it has used). Built-in keys sort by
            priority first. Without ``suspend``, a function that reads what is allocated, free, running or waiting is called again
            after each start, while a further job can start.
        blocking: Whether a job that does not fit blocks the later ones. It has no effect with ``backfill``.
        interval: Start jobs only at multiples of this time, such as ``"60s"``. By default, jobs can start at each arrival and completion.
        suspend: Rank the running jobs too. A running job that is displaced by higher-ranked ones is suspended, and keeps its progress.
            It loses the ``restart_cost`` of the replay.
        weights: For ``"drf"`` and ``"fairshare"``, the number by which each owner's share is divided. ``"*"`` stands for the other owners,
            whose weight is otherwise 1.
        half_life: For ``"fairshare"``, the age at which usage counts half. With None, it never decays.

    Examples:
        >>> wfp3 = BatchQueue(rank=lambda jobs, now: -jobs.request("cpu") * ((now - jobs.arrival) / jobs.duration) ** 3, backfill=True)
        >>> srtf = BatchQueue(rank="srtf", blocking=False, suspend=True)
        >>> teams = BatchQueue(rank="fairshare", backfill=True, weights={"vision": 3}, half_life="1d")
    """

    order: Order | None = None
    backfill: bool | Literal["conservative"] = False
    rank: Rank | str | None = None
    blocking: bool = True
    interval: Duration | None = None
    suspend: bool = False
    weights: Mapping[Any, float] | None = None
    half_life: Duration | None = HALF_LIFE


QUEUES = {
    "fifo": BatchQueue(),
    "backfill": BatchQueue(backfill=True),
    CONSERVATIVE: BatchQueue(backfill="conservative"),
    "sjf": BatchQueue(rank="sjf"),
    "srtf": BatchQueue(rank="srtf", blocking=False, suspend=True),
    "las": BatchQueue(rank="las", blocking=False, suspend=True),
    DRF: BatchQueue(rank=DRF, blocking=False),
    FAIRSHARE: BatchQueue(rank=FAIRSHARE, backfill=True),
}
QueueSource = str | Order | BatchQueue | Allocator


def read_queue(value: QueueSource) -> BatchQueue | Allocator | None:
    """Return the validated queue for a ``queue=`` argument, with its durations in nanoseconds. Raises ValueError if it is invalid.

    Return None for "kubernetes", which means that jobs go straight to the scheduler.
    """
    if isinstance(value, Allocator):
        return _validated_allocator(value)
    if isinstance(value, BatchQueue):
        return _validated(value)
    if callable(value):
        return _validated(BatchQueue(value))
    if not isinstance(value, str) or value not in (KUBERNETES, *QUEUES):
        names = ", ".join((KUBERNETES, *QUEUES))
        raise ValueError(f"queue is {value!r}; expected {names}, a function that gives a job's sort key, a BatchQueue or an Allocator")
    return None if value == KUBERNETES else _validated(QUEUES[value])


def _validated(queue: BatchQueue) -> BatchQueue:
    _check_sort_keys(queue)
    if queue.backfill not in (False, True, CONSERVATIVE):
        raise ValueError(f'backfill is {queue.backfill!r}; expected False, True (EASY) or "conservative"')
    for name, value in (("blocking", queue.blocking), ("suspend", queue.suspend)):
        if value not in (False, True):
            raise ValueError(f"{name} is {value!r}; expected True or False")
    if queue.suspend and queue.rank in SHARE_RANKS:
        raise ValueError(f'suspend and rank="{queue.rank}" cannot be combined: fair share orders the waiting jobs, and reclaims nothing')
    if queue.suspend and queue.backfill:
        raise ValueError("suspend and backfill cannot be combined: a queue that suspends needs no reservations; use blocking=False")
    return queue._replace(interval=_interval_ns(queue.interval), weights=_weights(queue), half_life=_half_life(queue))


def _weights(queue: BatchQueue) -> dict[str, float] | None:
    """Return the queue's weights, by the owners' names."""
    if queue.weights is None:
        return None
    if queue.rank not in SHARE_RANKS:
        raise ValueError(f'weights needs rank="{DRF}" or rank="{FAIRSHARE}"')
    if not isinstance(queue.weights, Mapping):
        raise ValueError(f"weights is {queue.weights!r:.60}; expected a mapping from owners to numbers, such as {{'vision': 3}}")
    weights: dict[str, float] = {}
    for owner, weight in queue.weights.items():
        if not _is_weight(weight):
            raise ValueError(f"weights has {weight!r:.60} for the owner {owner!r}; expected a finite number above 0")
        name = text_of_cell(owner)
        if name in weights:
            raise ValueError(f"weights has the owner {name!r} twice; expected one weight for each")
        weights[name] = float(weight)
    return weights


def _is_weight(value: object) -> bool:
    """Return whether a value is a number that is finite and above 0 as a float."""
    if isinstance(value, bool) or not isinstance(value, Real):
        return False
    try:
        return isfinite(value) and float(value) > 0
    except OverflowError:  # an integer beyond the largest float
        return False


def with_share_options(queues: list[QueueSource], options: Mapping[str, Any]) -> list[QueueSource]:
    """Give ``weights`` and ``half_life`` to those of some queues whose rank takes them. Raises ValueError if none takes one."""
    queues = list(queues)
    for name, value in options.items():
        ranks = SHARE_RANKS if name == "weights" else (FAIRSHARE,)
        is_taken = False
        for index, source in enumerate(queues):
            queue = QUEUES.get(source) if isinstance(source, str) else source
            if isinstance(queue, BatchQueue) and queue.rank in ranks:
                queues[index] = queue._replace(**{name: value})
                is_taken = True
        if not is_taken:
            raise ValueError(f"--{name.replace('_', '-')} needs --queue {' or '.join(ranks)}")
    return queues


def _half_life(queue: BatchQueue) -> Duration | None:
    """Return the half-life of "fairshare" in nanoseconds, or None. Every other rank keeps the default."""
    if queue.rank != FAIRSHARE and queue.half_life is HALF_LIFE:
        return HALF_LIFE
    half_life_ns = None if queue.half_life is None else bounded_duration_ns("half_life", queue.half_life, long_duration_ns)
    if queue.rank != FAIRSHARE:
        if half_life_ns != duration_ns("half_life", HALF_LIFE):
            raise ValueError(f'half_life needs rank="{FAIRSHARE}"')
        return HALF_LIFE
    if half_life_ns == 0:
        raise ValueError(f"half_life is {queue.half_life!r}; expected a time above 0, or None for usage that never decays")
    return half_life_ns


def _validated_allocator(allocator: Allocator) -> Allocator:
    check_sync_function("the allocator's function", allocator.allocate)
    if isinstance(allocator.max_pods, bool) or not isinstance(allocator.max_pods, Integral) or allocator.max_pods < 1:
        raise ValueError(f"max_pods is {allocator.max_pods!r}; expected a whole number of at least 1")
    return allocator._replace(start_cost=bounded_duration_ns("start_cost", allocator.start_cost), interval=_interval_ns(allocator.interval))


def _interval_ns(interval: Duration | None) -> Nanoseconds | None:
    interval_ns = None if interval is None else bounded_duration_ns("interval", interval)
    if interval_ns == 0:
        raise ValueError(f"interval is {interval!r}; expected a time above 0, or None to decide at each arrival and end")
    return interval_ns


def _check_sort_keys(queue: BatchQueue) -> None:
    """Raise ValueError if both ``order`` and ``rank`` are set, or if one of them is invalid."""
    if queue.order is not None and queue.rank is not None:
        raise ValueError("a queue has both order and rank; expected one of them")
    if queue.order is not None:
        check_sync_function("the queue's order", queue.order)
    if callable(queue.rank):
        check_sync_function("the queue's rank", queue.rank)
    elif queue.rank is not None and str(queue.rank) not in BUILT_IN_RANKS:
        raise ValueError(f"rank is {queue.rank!r}; expected a function of (jobs, now), or one of {', '.join(BUILT_IN_RANKS)}")


def bounded_duration_ns(name: str, value: Duration, read: Callable[[str, Duration], int] = duration_ns) -> Nanoseconds:
    """Return the duration of an option. Raises ValueError if it is invalid, or longer than a trace can be."""
    span_ns = read(name, value)
    if span_ns > SPAN_NS_MAX:
        raise ValueError(f"{name} is {value!r}; expected at most 10 years")
    return Nanoseconds(span_ns)
