"""Time ``Store`` as a job queue beside SortedDict: add a job, and take the oldest. The store is never compacted."""

import time
from collections.abc import Callable
from functools import partial

import click
from sortedcontainers import SortedDict

import kubesim
from bench.figures import figure, markdown
from bench.rounds import Seconds, alternate, median_round, ratio_text

OURS = "Store"
PEER = "SortedDict"
JOB_COUNT = 200_000
WAITING_COUNT = 1000  # so many jobs are in the queue at any time
PREFIX = b"jobs/"
PREFIX_END = b"jobs0"
VALUE = b"v" * 256

Queue = Callable[[list[bytes], list[bytes]], list[bytes]]


def run_store(waiting_keys: list[bytes], new_keys: list[bytes]) -> list[bytes]:
    """Add the waiting jobs. Then take the oldest job after each new one, and return the taken keys."""
    store = kubesim.Store()
    for key in waiting_keys:
        store.put(key, VALUE)
    taken = []
    for key in new_keys:
        store.put(key, VALUE)
        oldest = store.range(prefix=PREFIX, limit=1)[0].key
        store.delete(oldest)
        taken.append(oldest)
    return taken


def run_sorted_dict(waiting_keys: list[bytes], new_keys: list[bytes]) -> list[bytes]:
    """Do the same as ``run_store``. As there, the oldest job is found by its prefix."""
    jobs = SortedDict()
    for key in waiting_keys:
        jobs[key] = VALUE
    taken = []
    for key in new_keys:
        jobs[key] = VALUE
        oldest = next(jobs.irange(PREFIX, PREFIX_END))
        del jobs[oldest]
        taken.append(oldest)
    return taken


def seconds_per_job(run: Queue, job_count: int) -> float:
    """Return the CPU time to add and take one job, and check that the jobs were taken in order."""
    keys = [PREFIX + b"%09d" % number for number in range(WAITING_COUNT + job_count)]
    start = time.process_time()
    taken = run(keys[:WAITING_COUNT], keys[WAITING_COUNT:])
    seconds = time.process_time() - start
    assert taken == keys[:job_count]
    return seconds / job_count


def queue_seconds(job_count: int, rounds: int) -> tuple[Seconds, Seconds]:
    """Return the times of a job in each round, for ``Store`` and for SortedDict."""
    queues = {OURS: run_store, PEER: run_sorted_dict}
    seconds = alternate({name: partial(seconds_per_job, run, job_count) for name, run in queues.items()}, rounds)
    return seconds[OURS], seconds[PEER]


@click.command()
@click.option("--jobs", "job_count", type=click.IntRange(1000), default=JOB_COUNT, show_default=True)
@click.option("--rounds", type=click.IntRange(1), default=7, show_default=True)
def main(job_count: int, rounds: int) -> None:
    """Print the CPU time to add a job and take the oldest. A ratio above 1 means that Store is faster.

    Example: python -m bench job-queue --jobs 50000
    """
    ours, theirs = queue_seconds(job_count, rounds)
    our_seconds, their_seconds = median_round(ours, theirs)
    row = [figure(1e6 * our_seconds), PEER, figure(1e6 * their_seconds), ratio_text(ours, theirs)]
    click.echo(markdown(("Store, µs", "peer", "peer, µs", "ratio"), [row]))
