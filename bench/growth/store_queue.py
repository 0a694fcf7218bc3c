"""``python -m bench growth store``: check that a job queue on ``Store`` does not slow down as its deleted keys pile up."""

from collections.abc import Iterator, Sequence

from bench.etcd import job_queue

SIZE_FACTOR = 10  # the larger run has so many times the jobs of the smaller
COST_FACTOR_MAX = 2  # a job may cost this much more in the larger run, for cache misses; visiting each deleted key gives about ten
ROUNDS = 3  # the fastest round counts


def judge_store(words: Sequence[str], job_count: int | None, seed: int) -> Iterator[tuple[bool, str]]:
    """Yield whether the queue has passed, and a line that gives its costs. ``words`` and ``seed`` are not used."""
    large_count = job_count or job_queue.JOB_COUNT
    small_count = large_count // SIZE_FACTOR
    small = _fastest_seconds(small_count)
    large = _fastest_seconds(large_count)
    text = f"job queue: {1e6 * small:.2f} us a job at {small_count:,} jobs, and {1e6 * large:.2f} at {large_count:,}"
    yield large <= COST_FACTOR_MAX * small, text


def _fastest_seconds(job_count: int) -> float:
    return min(job_queue.seconds_per_job(job_queue.run_store, job_count) for _ in range(ROUNDS))
