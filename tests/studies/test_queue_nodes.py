"""Batch queues whose nodes fail, are cordoned, or come from an autoscaler, and whose jobs have speeds, checkpoints or dependencies."""

import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.scheduler.queries import FilterQueries
from tests.studies.modes import general_loop

pytestmark = pytest.mark.slow

AUTOSCALERS = pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])


def job(arrival, duration, cpu=4, **more):
    return {"arrival": arrival, "duration": duration, "cpu": cpu, **more}


def machines(count):
    return [{"name": f"n{number}", "cpu": 4, "memory": "8Gi"} for number in range(1, count + 1)]


def pool(maximum, cpu=4, name="batch", **more):
    return {
        "name": name,
        "count": 1,
        "max": maximum,
        "price": cpu,
        "allocatable": {"cpu": cpu, "memory": "8Gi"},
        "provision_time": "60s",
        **more,
    }


@AUTOSCALERS
@pytest.mark.parametrize(("queue", "mode"), [("fifo", "direct"), ("fifo", "cluster"), ("backfill", "direct"), ("srtf", "direct")])
def test_nodes_are_bought_for_all_waiting_jobs_at_once(autoscaler, queue, mode):
    results = kubesim.replay([job(0, 900)] * 8, pools=[pool(20)], autoscaler=autoscaler, queue=queue, mode=mode)
    assert max(results.jobs["wait"]) < 80
    assert [results.metrics[name] for name in ("nodes_launched", "pods_waited_for_node", "attempts")] == [7, 7, 8]


@AUTOSCALERS
def test_no_node_is_bought_for_a_job_that_waits_for_its_quota_or_for_another_job(autoscaler):
    jobs = [job(0, 900, name=f"a{number}", owner="a") for number in range(4)] + [job(0, 900, name="b", owner="b", after="a0")]
    results = kubesim.replay(jobs, pools=[pool(20)], autoscaler=autoscaler, queue="fifo", quotas={"*": {"cpu": 8}}, until="800s")
    assert results.metrics["nodes_launched"] == 1


@pytest.mark.parametrize(("blocking", "launched"), [(True, 0), (False, 1)])
def test_a_job_behind_a_full_pool_gets_a_node_only_if_it_may_overtake(blocking, launched):
    pools = [pool(1, cpu=8, name="full"), pool(3, cpu=2, name="small", count=0)]
    jobs = [job(0, 900, 8)] * 30 + [job(0, 900, 2)]
    results = kubesim.replay(jobs, pools=pools, autoscaler="cluster-autoscaler", queue=BatchQueue(blocking=blocking), until="800s")
    assert results.metrics["nodes_launched"] == launched


def test_a_slow_pool_keeps_the_order():
    jobs = [job(0, 10, instances=2, gang=True), job(1, 10)]
    results = kubesim.replay(jobs, pools=[pool(2, provision_time="14m59s")], autoscaler="cluster-autoscaler", queue="fifo")
    assert results.jobs["started"][1] == results.jobs["ended"][0] > 900


def test_a_gang_beyond_the_pools_buys_nothing_and_blocks_nothing():
    results = kubesim.replay([job(0, 10, instances=5, gang=True), job(1, 10)], pools=[pool(4)], autoscaler="karpenter", queue="fifo")
    assert (results.jobs["started"], results.metrics["nodes_launched"]) == ([None, 1], 0)
    assert results.warnings[0] == "the queue has set aside 1 job that the nodes cannot hold, the first at <rows>:1"


def test_a_suspended_job_waits_for_its_node():
    jobs = [job(0, 3000), job(10, 2000), job(20, 1000)]
    results = kubesim.replay(jobs, pools=[pool(3)], autoscaler="cluster-autoscaler", queue="srtf", restart_cost="40s")
    assert results.jobs["suspensions"] == [1, 1, 0]


@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize(("kind", "at"), [("fail-node", "1s"), ("cordon-node", "0s")])
def test_the_order_outlasts_a_long_outage(mode, kind, at):
    outage = [{"fault": kind, "node": "n1", "at": at, "duration": "2h"}]
    results = kubesim.replay([job(100, 30, instances=2, gang=True), job(101, 20)], machines(2), queue="fifo", faults=outage, mode=mode)
    assert results.jobs["started"][1] == results.jobs["ended"][0] > 7200


def test_a_failure_makes_the_queue_filter_only_the_failed_node(monkeypatch):
    row_counts = []
    allowed_when_empty = FilterQueries.allowed_when_empty

    def counted(self, pod, rows):
        row_counts.append(len(rows))
        return allowed_when_empty(self, pod, rows)

    monkeypatch.setattr(FilterQueries, "allowed_when_empty", counted)
    outage = [{"fault": "fail-node", "node": "n1", "at": "1s", "duration": "2h"}]
    with general_loop():  # the array loop has its own masks, and calls no filter
        results = kubesim.replay([job(100, 30, instances=20, gang=True)], machines(20), queue="backfill", faults=outage)
    assert results.jobs["started"][0] > 7200
    assert row_counts[0] == 20
    assert set(row_counts[1:]) == {1}


def test_a_job_that_needs_a_lost_node_is_set_aside():
    jobs = [job(100, 10, cpu=5), job(100, 20), job(200, 30, instances=2, gang=True), job(201, 20)]
    results = kubesim.replay(jobs, machines(2), queue="fifo", faults=[{"fault": "fail-node", "node": "n1", "at": "1s"}])
    assert results.jobs["started"] == [None, 100, None, 1100] and "set aside 1 job" in results.warnings[0]


def test_a_cordon_suspends_nothing():
    cordon = [{"fault": "cordon-node", "node": "n1", "at": "10s", "duration": "500s"}]
    results = kubesim.replay([job(0, 100), job(20, 5)], machines(1), queue="srtf", faults=cordon)
    assert results.jobs["suspensions"] == [0, 0] and results.jobs["ended"] == pytest.approx([100, 515], abs=0.1)


def test_backfilling_expects_a_running_job_to_keep_its_speed():
    jobs = [job(0, 100, 2, name="slow"), job(1, 10), job(2, 150, 2)]
    results = kubesim.replay(jobs, machines(1), queue="backfill", speed=lambda job, placement: 0.5 if job.name == "slow" else 1)
    assert results.jobs["started"] == [0, 200, 2]


def test_backfilling_counts_the_cost_of_checkpoints():
    jobs = [job(0, 50, 2), job(1, 10), job(2, 60, 2)]
    assert kubesim.replay(jobs, machines(1), queue="backfill", checkpoint="20s", checkpoint_cost="10s").jobs["started"] == [0, 70, 80]


def test_backfilling_knows_that_a_job_with_a_checkpoint_has_little_left():
    jobs = [job(0, 1000, 2), job(0, 1100, 1, priority=9), job(950, 10, 3, priority=9), job(951, 10, 4, priority=5)]
    results = kubesim.replay(jobs, machines(1), queue="backfill", checkpoint="100s")
    assert results.jobs["ended"] == [1060, 1100, 960, 1110]


def test_least_attained_service_counts_the_clock():
    jobs = [job(0, 100, name="slow"), job(10, 100, name="fast"), job(15, 1)]
    results = kubesim.replay(jobs, machines(1), queue="las", speed=lambda job, placement: 0.1 if job.name == "slow" else 1)
    assert results.jobs["ended"][1] == 111


def test_a_job_that_needs_a_closed_node_leaves_the_reservation_to_the_next():
    cordon = [{"fault": "cordon-node", "node": "n2", "at": "0s", "duration": "1h"}]
    jobs = [job(1, 100, 2), job(2, 10, instances=2, gang=True), job(3, 10), job(4, 500, 2)]
    assert kubesim.replay(jobs, machines(2), queue="backfill", faults=cordon).jobs["started"][2:] == [101, 111]


def test_waiting_ends_at_the_arrival_of_a_job_that_comes_after_another():
    stepped = kubesim.SteppedReplay([job(0, 10, name="a"), job(5, 10, name="b", after="a")], machines(1), decisions="job")
    assert stepped.reset().can_wait
    decision = stepped.step("wait")
    assert (decision.time, decision.can_wait) == (5, False)
