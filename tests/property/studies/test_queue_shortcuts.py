"""A batch queue's shortcuts change no result: its index, its summaries of each pool, and the keys that it keeps.

The reference is the same queue without them. A function ranks all jobs for each decision, and every job is tested on all nodes.
"""

from unittest.mock import patch

import numpy as np
import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from kubesim._core.batch.nodes.summaries import REQUESTS
from kubesim.studies.replay.batch import capacity
from kubesim.studies.replay.batch.nodes import QueueNodes
from tests.studies.modes import plain_search

pytestmark = pytest.mark.slow

JOB_COUNT = 120
RANKS = {
    "fifo": lambda jobs, now: -jobs.priority,
    "sjf": lambda jobs, now: (-jobs.priority, jobs.duration),
    "srtf": lambda jobs, now: (-jobs.priority, jobs.remaining),
    "las": lambda jobs, now: (-jobs.priority, jobs.elapsed),
}
QUEUES = {
    "strict": BatchQueue(),
    "overtaking": BatchQueue(blocking=False),
    "backfill": BatchQueue(backfill=True),
    "conservative": BatchQueue(backfill="conservative"),
    "suspending": BatchQueue(suspend=True, blocking=False),
}


def draw_nodes(rng, pool_count):
    """Return up to three nodes for each pool, in any order."""
    pools = rng.permutation(np.repeat(range(pool_count), rng.integers(1, 4, pool_count)))
    labels = [{"pool": f"p{pool}", "half": f"h{pool % 2}"} for pool in pools]
    return [{"name": f"n{row}", "cpu": 16, "memory_gib": 64, "gpu": 4, "labels": each} for row, each in enumerate(labels)]


def draw_jobs(rng, pool_count):
    """Return jobs that overload the first pool. Half of the traces also have selectors that span several pools."""
    selectors = [f"pool=p{pool}" for pool in range(pool_count)] + ["pool=p0"] * 2
    if rng.random() < 0.5:
        selectors += ["", "half=h0"]
    jobs = {
        "arrival": np.sort(rng.integers(0, 600, JOB_COUNT)),
        "duration": rng.integers(1, 200, JOB_COUNT),
        "time_limit": rng.integers(100, 300, JOB_COUNT),
        "cpu": rng.integers(1, 13, JOB_COUNT),
        "memory_gib": rng.choice([0, 4, 16, 40], JOB_COUNT),
        "instances": rng.choice([1, 1, 1, 2, 3], JOB_COUNT),
        "node_selector": rng.choice(selectors, JOB_COUNT).tolist(),
        "owner": rng.choice(["a", "b", "c"], JOB_COUNT).tolist(),
    }
    if rng.random() < 0.5:
        return jobs | {"gang": rng.random(JOB_COUNT) < 0.8}
    return jobs | {"gpu": rng.choice([0, 0.3, 0.7, 1, 2], JOB_COUNT), "priority": rng.choice([0, 0, 5], JOB_COUNT)}


def draw_options(rng):
    options = {}
    if rng.random() < 0.3:
        options["quotas"] = {"*": {"cpu": 40}}
        options["borrowing"] = rng.random() < 0.5
    if rng.random() < 0.2:
        options["restart_cost"] = "2s"
    if rng.random() < 0.15:
        options["faults"] = [{"fault": "fail-node", "node": "n0", "at": "100s", "duration": "10m"}]
    return options


def sizes_that_always_pass(nodes, backfills, suspends):
    return np.zeros((len(nodes.count_J), REQUESTS + nodes.request_PR.shape[1]), np.int64)


def one_partition(player, sample_jobs):
    return np.zeros(len(sample_jobs), np.int64)


@pytest.mark.parametrize("name", QUEUES)
@settings(phases=[Phase.explicit, Phase.generate], max_examples=settings().max_examples // 4)  # a smaller seed is no simpler
@given(seed=st.integers(0, 2**32))
@example(seed=121164)  # with backfilling, an owner's head moves up in the queue while it reserves its quota
def test_a_queue_on_pools_gives_the_results_of_one_without_shortcuts(name, seed):
    rng = np.random.default_rng(seed)
    pool_count = rng.integers(1, 6)
    nodes = draw_nodes(rng, pool_count)
    jobs = draw_jobs(rng, pool_count)
    rank = str(rng.choice(list(RANKS)))
    options = draw_options(rng)

    found = kubesim.replay(jobs, nodes, queue=QUEUES[name]._replace(rank=rank), **options)
    with patch.object(QueueNodes, "job_sizes", sizes_that_always_pass), patch.object(capacity, "_assign_partitions", one_partition):
        expected = kubesim.replay(jobs, nodes, queue=QUEUES[name]._replace(rank=RANKS[rank]), **options)

    assert found.pods == expected.pods


@pytest.mark.parametrize("queue", ["backfill", "conservative", "srtf"])
@settings(phases=[Phase.explicit, Phase.generate], max_examples=settings().max_examples // 8)
@given(seed=st.integers(0, 2**32))
def test_updating_only_a_failed_node_gives_the_results_of_reading_all_nodes(queue, seed):
    rng = np.random.default_rng(seed)
    nodes = [{"count": 4, "cpu": 8, "memory": "64Gi", "labels": {"pool": pool}} for pool in "ab"]
    cpus = [[8], [3, 4], [1, 5, 8]][rng.integers(3)]  # the nodes are pooled with one slot each, with two, or not at all
    selectors = [[""], ["", "pool=a", "pool=b"]][rng.integers(2)]
    jobs = {
        "arrival": rng.integers(0, 3000, JOB_COUNT),
        "duration": rng.integers(10, 400, JOB_COUNT),
        "instances": rng.choice([1, 1, 3], JOB_COUNT),
        "gang": np.ones(JOB_COUNT, bool),
        "cpu": rng.choice(cpus, JOB_COUNT),
        "node_selector": rng.choice(selectors, JOB_COUNT).tolist(),
    }
    options = {"queue": queue, "faults": [{"fault": "random-failures", "mtbf": "40m", "mttr": "4m"}], "checkpoint": "1m", "seed": seed}

    found = kubesim.replay(jobs, nodes, **options)
    with plain_search():
        expected = kubesim.replay(jobs, nodes, **options)

    assert found.pods == expected.pods
