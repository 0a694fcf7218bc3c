"""The compiled batch queue against plain loops, to the nanosecond, with many events in the same second."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim.scheduler import ScalarPlugin
from tests.studies import textbook

pytestmark = pytest.mark.slow

CAPACITY = 8
KEYS = {
    "fifo": (lambda job, now, remaining: 0, "fifo"),
    "sjf": (lambda job, now, remaining: job["duration"], "sjf"),
    "srtf": (lambda job, now, remaining: remaining, "srtf"),
    "area": (lambda job, now, remaining: remaining * job["size"], lambda jobs, now: jobs.remaining * jobs.request("cpu")),
    "age": (lambda job, now, remaining: (job["arrival"] - now) * job["size"], lambda jobs, now: (jobs.arrival - now) * jobs.request("cpu")),
}


class Anywhere(ScalarPlugin):
    """Makes the queue ask the scheduler about every job."""

    name = "Anywhere"

    def filter_node(self, pod, node):
        return None


def replayed(jobs, layout, queue, **options):
    """On one node, on a node per processor, or on nodes of two with a custom filter."""
    times = [{name: job.get(name) for name in ("arrival", "duration", "time_limit")} for job in jobs]
    if layout == "pool":
        rows = [{**row, "cpu": job["size"]} for row, job in zip(times, jobs)]
        return kubesim.replay(rows, [{"cpu": CAPACITY, "memory": "8Gi"}], queue=queue, **options).jobs
    rows = [{**row, "cpu": 1, "instances": job["size"], "gang": True} for row, job in zip(times, jobs)]
    cores, plugins = (1, []) if layout == "gangs" else (CAPACITY, [Anywhere])
    nodes = [{"count": CAPACITY // cores, "cpu": cores, "memory": "8Gi"}]
    return kubesim.replay(rows, nodes, queue=queue, scheduler_plugins=plugins, **options).jobs


@st.composite
def traces(draw, shortest):
    jobs, now = [], 0
    for _ in range(draw(st.integers(4, 14))):
        now += draw(st.sampled_from([0, 0, 1, 2, 5]))
        duration = draw(st.integers(shortest, 12))
        limit = draw(st.sampled_from([None, None, duration + 1, duration + 7]))
        jobs.append({"arrival": now, "duration": duration, "time_limit": limit, "size": draw(st.integers(1, CAPACITY))})
    return jobs


layouts = st.sampled_from(["pool", "pool", "gangs", "gangs", "filtered"])
intervals = st.sampled_from([None, None, 3])


@settings(max_examples=120, deadline=None)
@given(traces(0), layouts, st.sampled_from(list(KEYS)), st.sampled_from([False, True, "conservative"]), st.booleans(), intervals)
def test_jobs_end_as_in_the_plain_loop(jobs, layout, name, backfill, blocking, interval):
    key, rank = KEYS[name]
    queue = kubesim.BatchQueue(rank=rank, backfill=backfill, blocking=blocking, interval=interval and f"{interval}s")
    assert replayed(jobs, layout, queue)["ended"] == textbook.ends(jobs, CAPACITY, key, backfill, blocking, interval)


@settings(max_examples=60, deadline=None)
@given(traces(1), layouts, st.sampled_from(list(KEYS)), st.sampled_from([0, 2]), intervals)
def test_jobs_are_suspended_as_in_the_plain_loop(jobs, layout, name, cost, interval):
    key, rank = KEYS[name]
    queue = kubesim.BatchQueue(rank=rank, blocking=False, suspend=True, interval=interval and f"{interval}s")
    table = replayed(jobs, layout, queue, restart_cost=cost)
    assert (table["ended"], table["suspensions"]) == textbook.ends_with_suspension(jobs, CAPACITY, key, cost, interval)


shaped_jobs = st.fixed_dictionaries({
    "arrival": st.integers(0, 6),
    "duration": st.integers(1, 30),
    "cpu": st.integers(1, 4),
    "memory_gib": st.sampled_from([1, 1, 5]),
    "gpu": st.sampled_from([0, 0, 0.3, 0.6, 1]),
    "instances": st.sampled_from([1, 1, 2]),
    "gang": st.just(True),
})  # fmt: skip
NODES = [{"count": 2, "cpu": 4, "memory_gib": 8, "gpu": 2}, {"cpu": 6, "memory_gib": 6, "gpu": 1}]


@settings(max_examples=40, deadline=None)
@given(st.lists(shaped_jobs, min_size=6, max_size=14), st.sampled_from(["backfill", "conservative"]))
def test_no_later_job_delays_the_first_that_waits_on_unequal_nodes(rows, queue):
    rows.sort(key=lambda row: row["arrival"])
    strict, filled = (kubesim.replay(rows, NODES, queue=each, tie_break="first").jobs for each in ("fifo", queue))
    first = next((job for job, wait in enumerate(strict["wait"]) if wait), 0)
    assert filled["started"][: first + 1] == strict["started"][: first + 1]
    assert set(filled["state"]) == {"Completed"}
