"""How a queue reads the keys of a rank function, and how it finds the first jobs, changes neither the results nor the calls.

The reference gets each answer as the jobs' positions after Python's own sort, and its queue sorts all jobs after each call.
"""

from random import Random
from unittest.mock import patch

import numpy as np
import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.studies.replay.batch import ordering
from tests.property.seeded import for_seeds
from tests.property.studies import test_queue_shortcuts as pools

KEYS = {  # each returns floats
    "age": lambda jobs, now: (jobs.arrival - now) / jobs.duration,
    "class": lambda jobs, now: (jobs.index + now) % 3 - 1,
    "holdings": lambda jobs, now: jobs.owner_allocated("cpu"),
    "usage": lambda jobs, now: jobs.owner_usage("cpu"),
    "fitting": lambda jobs, now: 1.0 * (jobs.request("cpu") > jobs.state.free("cpu").max()),
    "priority": lambda jobs, now: -1.0 * jobs.priority,
    "size": lambda jobs, now: -1.0 * jobs.request("cpu"),
}
FORMS = {
    "floats": lambda keys: keys,
    "float32": lambda keys: keys.astype(np.float32),
    "integers": lambda keys: keys.astype(np.int64),
    "int32": lambda keys: keys.astype(np.int32),
    "huge integers": lambda keys: keys.astype(np.int64) + 2**60,
    "the limits of int32": lambda keys: np.where(keys > 0, 2**31 - 1, -(2**31)) - keys.astype(np.int64) % 2,
    "truths": lambda keys: keys > keys[0],
    "infinities": lambda keys: np.where(keys == keys.max(), np.inf, np.where(keys == keys.min(), -np.inf, keys)),
    "list": lambda keys: keys.tolist(),
    "strided": lambda keys: keys.repeat(2)[::2],
    "swapped bytes": lambda keys: keys.astype(keys.dtype.newbyteorder()),
    "dates": lambda keys: keys.astype(np.int64).astype("datetime64[s]"),
    "strings": lambda keys: keys.astype(str),
}


def draw_rank(rng):
    """Return a function that gives one array of keys, or a tuple of them."""
    names = rng.choices(list(KEYS), k=rng.choice([1, 1, 2, 2, 3]))
    forms = rng.choices([*FORMS, *["floats"] * 8], k=len(names))

    def rank(jobs, now):
        arrays = [FORMS[form](KEYS[name](jobs, now)) for name, form in zip(names, forms)]
        return tuple(arrays) if len(arrays) > 1 else arrays[0]

    return rank


def as_positions(rank):
    def positions(jobs, now):
        answer = rank(jobs, now)
        arrays = answer if isinstance(answer, tuple) else (answer,)
        keys = list(zip(*(np.asarray(each).tolist() for each in arrays)))
        return np.argsort(sorted(range(len(keys)), key=keys.__getitem__)).astype(float)

    return positions


def replayed(jobs, nodes, queue, options):
    """Return the Pods, and the arguments of each call."""
    calls = []

    def rank(waiting, now):
        calls.append((now, waiting.index.tolist()))
        return queue.rank(waiting, now)

    return kubesim.replay(jobs, nodes, queue=queue._replace(rank=rank), **options).pods, calls


def check(seed, job_count):
    rng = Random(seed)
    numbers = np.random.default_rng(seed)
    pool_count = rng.randint(1, 4)
    nodes = pools.draw_nodes(numbers, pool_count)
    with patch.object(pools, "JOB_COUNT", job_count):
        jobs = pools.draw_jobs(numbers, pool_count)
    queue = BatchQueue(
        rank=draw_rank(rng), **rng.choice([{}, {"blocking": False}, {"backfill": True}, {"blocking": False, "suspend": True}])
    )
    options = pools.draw_options(numbers)

    found = replayed(jobs, nodes, queue, options)
    with patch.object(ordering, "LazyOrder", lambda sorted_order, build_index: sorted_order):
        expected = replayed(jobs, nodes, queue._replace(rank=as_positions(queue.rank)), options)
    assert found == expected


@for_seeds(25)
def test_any_form_of_keys_gives_the_results_and_calls_of_a_full_sort(seed):
    check(seed, job_count=30)


@pytest.mark.slow
@for_seeds(12)
def test_a_long_queue_gives_the_results_and_calls_of_a_full_sort(seed):
    """From 128 waiting jobs on, an index lists those that may start."""
    check(seed, job_count=1000 if seed % 10 == 0 else 250)
