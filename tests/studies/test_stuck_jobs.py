"""A batch queue beside jobs that never end, or cannot end. Each case once crashed or hung, or shows what the mend had to keep."""

from contextlib import nullcontext

import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.scheduler import ScalarPlugin, SchedulerConfig
from kubesim.studies.replay.batch import stalls
from kubesim.testing import builders
from tests.studies.conservation import check_time_is_conserved
from tests.studies.modes import assert_equal_tables, general_loop

pytestmark = pytest.mark.slow

NODE = [{"name": "only", "cpu": 8, "memory_gib": 8}]
SJF = BatchQueue(rank="sjf", suspend=True)


def jobs_of(*rows, **columns):
    """Return the columns of jobs that are given as (arrival, duration, cpu)."""
    return {name: list(values) for name, values in zip(("arrival", "duration", "cpu"), zip(*rows))} | columns


def replay_in_each_way(jobs, nodes=NODE, **options):
    """Return the results of direct mode, which the general loop and cluster mode must give too."""
    results = kubesim.replay(jobs, nodes, **options)
    for context, mode in ((general_loop(), "direct"), (nullcontext(), "cluster")):
        with context:
            assert_equal_tables(results, kubesim.replay(jobs, nodes, mode=mode, **options))
    return results


def test_jobs_that_were_kept_out_do_not_take_the_room_that_is_made_for_others():
    jobs = jobs_of((0, None, 8), (10, None, 2), (20, None, 2), (30, 100, 3), (30, 100, 3))
    results = replay_in_each_way(jobs, queue=SJF)
    assert results.jobs["started"] == [0, None, None, 30, 30]  # the suspended service blocks the two behind it
    assert results.jobs["ended"][3:] == [130, 130]


def test_a_job_that_was_kept_out_keeps_its_pod_and_its_place():
    jobs = jobs_of((0, None, 8), (10, 50, 2), (30, None, 3), priority=[1, 0, 2])
    results = replay_in_each_way(jobs, queue=SJF)
    attempts = [(pod["created"], pod["bound"], pod["ended"], pod["wait_reason"]) for pod in results.pods if pod["cpu"] == 2]
    assert attempts == [(10, 30, 80, "Insufficient cpu")]


@pytest.mark.parametrize("node_count", [1, 50])
def test_a_blocking_queue_that_suspends_skips_a_job_that_services_keep_out(node_count):
    services = [(0, None, 6)] * node_count
    jobs = jobs_of(*services, (1, 100, 1), (2, 10, 4), (3, 10, 1))
    results = replay_in_each_way(jobs, [{"count": node_count, "cpu": 8, "memory_gib": 8}], queue=BatchQueue(suspend=True))
    assert results.jobs["started"][node_count:] == [1, None, 3]


@pytest.mark.parametrize("queue", ["fifo", BatchQueue(suspend=True)], ids=["fifo", "suspend"])
def test_a_gang_waits_for_a_cordoned_node_if_it_may_displace_the_service_on_the_other(queue):
    nodes = [{"name": name, "cpu": 4, "memory_gib": 8} for name in "ab"]
    jobs = jobs_of((1, None, 3), (2, 10, 4), (3, 100, 1), priority=[0, 9, 9], instances=[1, 2, 1], gang=[True] * 3)
    faults = [{"fault": "cordon-node", "node": "b", "at": "0s", "duration": "50s"}]
    assert kubesim.replay(jobs, nodes, queue=queue, faults=faults).jobs["started"] == [1, 50, 60]


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
def test_a_job_does_not_wait_for_new_nodes_that_would_lack_its_label(autoscaler):
    jobs = jobs_of((0, 10, 1), (5, 10, 1), node_selector=["pool=none", ""])
    assert kubesim.replay(jobs, NODE, queue="fifo", autoscaler=autoscaler).jobs["started"] == [None, 5]


def test_a_job_waits_for_a_new_node_that_has_its_label():
    jobs = jobs_of((0, 10, 1), (5, 10, 1), node_selector=["pool=new", ""])
    pool = {"name": "more", "price": 1, "max": 1, "labels": {"pool": "new"}, "allocatable": {"cpu": 4, "memory": "16Gi"}}
    first, second = kubesim.replay(jobs, NODE, queue="fifo", autoscaler="cluster-autoscaler", pools=[pool]).jobs["started"]
    assert 60 < first <= second


@pytest.mark.parametrize("rank", [None, lambda jobs, now: jobs.arrival], ids=["built-in", "function"])
def test_a_job_that_follows_one_of_no_duration_joins_the_decision_under_way(rank):
    jobs = jobs_of((0, 10, 8), (1, 0, 1), (2, 50, 7), (3, 50, 7), name=list("abcd"), after=["", "", "b", ""])
    assert replay_in_each_way(jobs, queue=BatchQueue(rank=rank, blocking=False)).jobs["started"] == [0, 10, 10, 60]


def test_a_job_that_was_given_up_takes_free_room_at_its_place_in_the_order():
    results = replay_in_each_way(jobs_of((0, None, 8), (0, 5, 8), (10, 5, 8)), queue=BatchQueue(rank="las", suspend=True))
    assert results.jobs["started"] == [0, 10, 15]


@pytest.mark.parametrize("columns", [{}, {"instances": [1, 2], "gang": [False, True]}], ids=["pod", "gang"])
def test_the_scheduler_does_not_preempt_for_a_job_that_a_suspending_queue_gave_up(columns):
    jobs = jobs_of((0, None, 8), (1, 10, 4), priority=[0, 9], **columns)
    results = replay_in_each_way(jobs, queue=BatchQueue(order=lambda job: job.arrival, suspend=True), until="1m")
    assert results.jobs["state"] == ["Running", "Pending"]
    assert results.jobs["attempts"][0] == 1
    assert results.pods["wait_reason"][1] == "Insufficient cpu"


def test_the_queue_suspends_for_a_gang_that_it_gave_up_while_a_node_was_cordoned():
    nodes = [{"name": name, "cpu": 4, "memory_gib": 8} for name in "ab"]
    jobs = jobs_of((1, None, 4), (2, None, 4), priority=[0, 9], instances=[1, 2], gang=[False, True])
    faults = [{"fault": "cordon-node", "node": "b", "at": "0s", "duration": "10s"}]
    results = replay_in_each_way(jobs, nodes, queue=BatchQueue(suspend=True), faults=faults)
    assert results.jobs["started"] == [1, 10]
    assert (results.metrics["suspensions"], results.metrics["preemptions"]) == (1, 0)


def test_a_single_pod_that_loses_its_planned_node_gives_no_warning_about_gangs():
    first = [(0, 100, 4), (0, None, 3), (0, None, 3), (0, None, 3), (0, 10, 4)]
    jobs = jobs_of(*first, (47, None, 2), (66, 10, 1), (114, 762, 4), (162, None, 3))
    nodes = [{"name": f"n{number}", "cpu": 4, "memory_gib": 8} for number in range(3)]
    for context in (nullcontext(), general_loop()):
        with context:
            results = kubesim.replay(jobs, nodes, queue=BatchQueue(rank="las", suspend=True))
        assert not [warning for warning in results.warnings if "gang" in warning]


def test_an_order_that_depends_on_what_runs_comes_to_rest():
    jobs = jobs_of((0, None, 8), (0, None, 8), (0, None, 8), (0, 10, 8))
    results = replay_in_each_way(jobs, queue=BatchQueue(rank=lambda jobs, now: jobs.running * 1.0, suspend=True))
    assert results.jobs["state"].count("Running") == 1


@pytest.mark.parametrize("suspend", [False, True])
def test_an_interval_changes_nothing_once_all_nodes_are_lost(suspend):
    options = {"faults": [{"fault": "fail-node", "node": "only", "at": "5s"}]}
    jobs = jobs_of((0, 100, 8), (1, 200, 8))
    queue = BatchQueue(rank="srtf", suspend=suspend)
    assert_equal_tables(
        replay_in_each_way(jobs, queue=queue._replace(interval="10s"), **options), kubesim.replay(jobs, NODE, queue=queue, **options)
    )


def test_the_turns_of_endless_jobs_do_not_renew_the_wait_for_a_lost_node_for_ever():
    nodes = [{"name": name, "cpu": 8, "memory_gib": 8} for name in "ab"]
    faults = [{"fault": "fail-node", "node": "b", "at": "0s"}]
    results = kubesim.replay(jobs_of((100, None, 8), (101, None, 8)), nodes, queue=BatchQueue(rank="las", suspend=True), faults=faults)
    assert sorted(results.jobs["state"]) == ["Pending", "Running"]
    assert any("has set aside 1 job" in warning for warning in results.warnings)


def beside_a_deployment(duration, queue, **options):
    """Replay two jobs that fit only if they preempt a Deployment's Pod."""
    jobs = jobs_of((5, duration, 8), (5, duration, 8), priority=[9, 9])
    return kubesim.replay(jobs, NODE, queue=queue, manifests=[builders.deployment("web", 1, cpu="1")], **options)


@pytest.mark.parametrize("duration", [45, None])
def test_a_queue_does_not_suspend_jobs_for_ever_to_make_room_that_a_deployment_takes(duration):
    results = beside_a_deployment(duration, BatchQueue(rank=lambda jobs, now: jobs.running * 1.0, suspend=True))
    assert results.metrics["suspensions"] > stalls.FUTILE_GIVE_UPS_MAX
    assert any("has set aside" in warning for warning in results.warnings)


def test_jobs_that_advance_preempt_a_deployment_as_often_as_they_need(monkeypatch):
    monkeypatch.setattr(stalls, "FUTILE_GIVE_UPS_MAX", 0)
    results = beside_a_deployment(300, BatchQueue(rank=lambda jobs, now: jobs.running * (now % 120 >= 60), suspend=True, interval="60s"))
    assert results.jobs["state"] == ["Completed", "Completed"]
    assert results.metrics["suspensions"] >= 4


def test_a_job_that_was_given_up_preempts_a_deployment_that_took_the_free_room_first():
    results = beside_a_deployment(300, BatchQueue(rank="srtf", suspend=True), watch_latency="1ms")
    assert results.jobs["state"] == ["Completed", "Completed"]


def test_a_job_whose_node_fails_as_it_is_suspended_pays_for_both():
    faults = [{"fault": "fail-node", "name": "only", "node": "only", "at": "30s", "duration": "20m"}]
    results = kubesim.replay(jobs_of((0, 400, 8), (30, 30, 8)), NODE, queue="srtf", restart_cost="2s", faults=faults)
    assert results.jobs["overhead_pod_seconds"][0] == 4
    check_time_is_conserved(results, resume_cost=2)


def test_a_queue_with_an_interval_ends_behind_a_job_at_rest():
    queue = BatchQueue(rank="srtf", interval="10s")
    results = kubesim.replay(jobs_of((0, 100, 8), (1, 200, 8)), NODE, queue=queue, speed=lambda job, placement: 0)
    assert results.jobs["state"] == ["Running", "Pending"]
    assert results.metrics["duration_seconds"] == 1
    assert any("its speed stayed at 0" in warning for warning in results.warnings)


@pytest.mark.parametrize("fault", [{}, {"duration": "20m"}], ids=["lost", "returning"])
def test_a_job_at_rest_runs_until_the_last_change_of_a_node(fault):
    nodes = [*NODE, {"name": "small", "cpu": 1, "memory_gib": 8}]
    faults = [{"fault": "fail-node", "node": "small", "at": "30s", **fault}]
    options = {"queue": BatchQueue(rank="srtf", interval="60s"), "speed": lambda job, placement: 0, "faults": faults}
    results = replay_in_each_way(jobs_of((0, 100, 8), (1, 200, 8)), nodes, **options)
    assert results.jobs["running"][0] == results.series["time"][-1] > 30


def test_a_later_interval_still_suspends_a_job_at_rest():
    queue = BatchQueue(rank=lambda jobs, now: -jobs.index * (now > 100), interval="10s", suspend=True)
    results = kubesim.replay(jobs_of((0, 100, 8), (0, 20, 8)), NODE, queue=queue, speed=lambda job, placement: float(job.duration < 100))
    assert results.jobs["ended"] == [None, 130]


@pytest.mark.parametrize(
    ("jobs", "node_count"),
    [
        (jobs_of((0, None, 2), (0, 300, 2), (20, None, 5), (20, 300, 3), instances=[1, 2, 2, 2]), 2),
        (jobs_of((0, None, 4), (0, None, 5), (10, None, 4), instances=[3, 1, 3]), 3),
    ],
    ids=["a job that ends", "only services"],
)
def test_a_late_scheduler_does_not_keep_the_queue_suspending_jobs(jobs, node_count):
    """Each suspension makes the scheduler retry the job of 5 CPUs, which fits nowhere."""
    nodes = [{"name": f"n{index}", "cpu": 4, "memory_gib": 8} for index in range(node_count)]
    queue = BatchQueue(rank=lambda jobs, now: jobs.running * 1.0, suspend=True)
    results = kubesim.replay(jobs, nodes, queue=queue, scheduler_config=SchedulerConfig(cycle_ns=1_000_000), until="35s")
    assert 10 < results.metrics["suspensions"] < 200


class AllowsAll(ScalarPlugin):
    name = "AllowsAll"

    def filter_node(self, pod, node):
        return None


def test_a_job_that_is_given_up_before_the_scheduler_sees_an_end_starts_later():
    queue = BatchQueue(rank=lambda jobs, now: -jobs.index, interval="10s", suspend=True)
    jobs = jobs_of((0, 100, 8), (5, 0, 8))
    results = replay_in_each_way(jobs, queue=queue, watch_latency="1ms", scheduler_plugins=[AllowsAll])
    assert results.jobs["state"] == ["Completed", "Completed"]
