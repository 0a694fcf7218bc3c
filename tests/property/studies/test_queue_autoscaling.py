"""Batch queues on autoscaled nodes, under faults: every job that the pools can hold ends, in the queue's order, and no time is invented."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from tests.studies.conservation import check_time_is_conserved
from tests.studies.modes import assert_equal_results

pytestmark = pytest.mark.slow

POOLS = [
    {"name": "small", "count": 1, "max": 3, "price": 1, "allocatable": {"cpu": 4, "memory": "8Gi"}, "provision_time": "60s"},
    {"name": "large", "max": 1, "price": 3, "allocatable": {"cpu": 8, "memory": "8Gi"}, "provision_time": "5m", "capacity_type": "spot"},
]
jobs = st.fixed_dictionaries({
    "arrival": st.sampled_from([0, 0, 7, 95, 1500, 4000]),
    "duration": st.sampled_from([5, 100, 700, 3000]),
    "cpu": st.sampled_from([1, 1, 2, 4, 4, 8, 9]),
    "instances": st.sampled_from([1, 1, 2, 3]),
    "gang": st.booleans(),
    "owner": st.sampled_from("ab"),
})  # fmt: skip
queues = st.sampled_from(["fifo", "fifo", "sjf", "backfill", "conservative", "srtf", BatchQueue(blocking=False, interval="45s")])
faults = st.sampled_from([
    None,
    None,
    [{"fault": "stock-out", "at": "0s", "duration": "40m"}],
    [{"fault": "spot-interruption", "at": "10m"}],
    [{"fault": "random-failures", "duration": "1h", "mtbf": "30m", "mttr": "4m"}],
])  # fmt: skip
extras = st.sampled_from([{}, {}, {"quotas": {"*": {"cpu": 27}}}, {"checkpoint": "60s"}])


def can_fit(job):
    cpu = job["cpu"] / job["pods"]
    return 3 * (4 // cpu) + 8 // cpu >= (job["pods"] if job["gang"] else 1)


@settings(max_examples=25, deadline=None)
@given(st.lists(jobs, min_size=3, max_size=10), queues, st.sampled_from(["cluster-autoscaler", "karpenter"]), faults, extras)
def test_every_job_that_the_pools_can_hold_ends(rows, queue, autoscaler, faults, extra):
    options = {"pools": POOLS, "autoscaler": autoscaler, "queue": queue, "faults": faults, **extra}
    results = kubesim.replay(rows, **options)
    assert [job["state"] == "Completed" for job in results.jobs] == [can_fit(job) for job in results.jobs]
    check_time_is_conserved(results, checkpoint=60)
    may_set_aside = faults and faults[0]["fault"] == "stock-out"  # the autoscaler's back-off may outlast the queue's patience
    if queue == "fifo" and "quotas" not in extra and not may_set_aside:
        starts = [start for start in results.jobs["started"] if start is not None]
        assert starts == sorted(starts)
    if results.mode == "direct":
        assert_equal_results(results, kubesim.replay(rows, mode="cluster", **options))
