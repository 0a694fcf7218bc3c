"""The column ``cancel_after``, ``SteppedReplay.cancel``, and an allocator's "reject", which is the same mechanism."""

import math
from contextlib import nullcontext

import pytest

import kubesim
from kubesim import Allocator, BatchQueue, SteppedReplay
from tests.studies.modes import general_loop

POOL = [{"cpu": 8, "memory": "64Gi"}]
QUEUES = ("kubernetes", "fifo", "backfill", "conservative", "srtf")


@pytest.fixture(params=["array", "general", "cluster"])
def replay(request):
    """``kubesim.replay`` on one route, without a watch latency."""

    def run(jobs, nodes=POOL, **options):
        with general_loop() if request.param == "general" else nullcontext():
            return kubesim.replay(jobs, nodes, mode="cluster" if request.param == "cluster" else "direct", watch_latency=0, **options)

    return run


def job(arrival, duration, cpu=8, **columns):
    return {"arrival": arrival, "duration": duration, "cpu": cpu, **columns}


def columns_of(row, *names):
    return [row[name] for name in names]


# ---- the column ----------------------------------------------------------------------------------------------------------------------


def test_a_waiting_job_leaves_the_queue(replay):
    results = replay([job(0, 100, 4), job(1, 100, cancel_after="30s"), job(2, 100, 4)], queue="fifo")
    assert results.jobs["started"] == [0, None, 31]
    left = columns_of(results.jobs[1], "state", "outcome", "ended", "total_wait", "completion", "slowdown")
    assert left == ["Cancelled", "cancelled", 31, 30, None, None]
    assert columns_of(results.metrics, "jobs_cancelled", "jobs_unscheduled", "jobs_unfinished", "pods_unscheduled") == [1, 0, 0, 0]


@pytest.mark.parametrize("queue", QUEUES)
def test_a_running_gang_ends_with_its_work_done(replay, queue):
    results = replay([job(0, 100, 4, instances=2, gang=True, cancel_after=40), job(1, 100)], queue=queue)
    assert results.jobs["ended"] == [40, 140]
    assert results.pods["reason"] == ["Cancelled", "Cancelled", "Completed"]
    assert columns_of(results.jobs[0], "running", "done_pod_seconds", "lost_pod_seconds") == [40, 80, 0]
    assert columns_of(results.metrics, "suspensions", "preemptions", "evictions", "pods_failed") == [0, 0, 0, 0]


@pytest.mark.parametrize("queue", QUEUES)
def test_ends_come_first_then_cancellations_then_starts(replay, queue):
    results = replay([job(0, 10, cancel_after=10), job(1, 20, cancel_after=9), job(2, 30)], queue=queue)
    assert results.jobs["state"] == ["Completed", "Cancelled", "Completed"]
    assert results.jobs["started"] == [0, None, 10]


def test_a_pod_that_the_scheduler_would_bind_in_that_instant_does_not_start():
    """The first job ends at 10.002 s, which the scheduler sees a millisecond later."""
    results = kubesim.replay([job(0, 10), job(1, 20, cancel_after=9.003), job(2, 30)], POOL)
    assert results.jobs["started"] == [0.001, None, 10.003]


def test_a_pod_that_completes_in_that_instant_stays_completed(replay):
    results = replay([job(0, 10, instances=3, cancel_after=10)], queue="fifo")
    assert (results.jobs["state"], results.pods["reason"]) == (["Cancelled"], ["Completed"])


def test_a_suspended_job_has_waited_until_it_is_cancelled(replay):
    results = replay([job(0, 100, cancel_after=30), job(10, 50)], queue="srtf")
    assert columns_of(results.jobs[0], "ended", "running", "total_wait", "stalled", "attempts") == [30, 10, 20, 0, 1]


def test_a_reservation_goes_with_its_job(replay):
    jobs = [job(0, 100, 4), job(1, 100, cancel_after=9), job(2, 200, 4)]
    assert replay(jobs, queue="conservative").jobs["started"] == [0, None, 10]


def test_a_cancelled_job_has_ended_for_those_after_it(replay):
    jobs = [job(0, 100, name="a"), job(0, 10, name="b", after="a", cancel_after=5), job(0, 10, 0, name="c", after="b")]
    results = replay(jobs, queue="fifo")
    assert results.jobs["started"] == [0, None, 5]
    assert results.warnings == []


@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
def test_quota_is_free_at_once(replay, queue):
    jobs = [job(0, 100, 2, owner="a", cancel_after=10), job(1, 5, 2, owner="a", cancel_after=2), job(2, 5, 2, owner="a")]
    assert replay(jobs, queue=queue, quotas={"a": {"cpu": 2}}).jobs["started"] == [0, None, 10]


@pytest.mark.filterwarnings("ignore:.*no duration")
@pytest.mark.parametrize("queue", QUEUES[:4])
def test_jobs_that_would_never_end_are_cancelled(replay, queue):
    results = replay([job(0, None, cancel_after=50), job(1, 10, 99, cancel_after=99), job(2, 10)], queue=queue)
    assert results.jobs["ended"] == [50, 100, 60]
    assert results.jobs["total_wait"] == [0, 99, 48]


def test_no_rank_sees_a_job_that_is_cancelled_on_arrival(replay):
    seen = set()

    def rank(jobs, now):
        seen.update(jobs.name, jobs.state.ended.name)
        return jobs.arrival

    jobs = [job(0, 10, name="a"), job(0, 10, name="b", cancel_after=0), job(1, 10, name="c"), job(1, 10, name="d")]
    assert replay(jobs, queue=BatchQueue(rank=rank)).jobs["ended"] == [10, 0, 20, 30]
    assert seen == {"a", "c", "d"}


def test_a_window_keeps_the_column_and_a_warm_start_subtracts_what_has_passed():
    jobs = [job(0, 100, cancel_after=10), job(5, 100, cancel_after=60), job(6, 100), job(30, 100, cancel_after=7)]
    assert kubesim.read_trace(jobs, window="20s..").cancel_after_ns_J.tolist() == [7e9]
    assert kubesim.read_trace(jobs, window="20s..", warm_start=True).cancel_after_ns_J.tolist() == [45e9, -1, 7e9]
    assert kubesim.replay(jobs[1:2], POOL, load=2).jobs["ended"] == [62.5]


def test_the_column_can_be_mapped_and_ignored():
    assert kubesim.replay([job(0, 100, patience=1)], POOL, columns={"cancel_after": "patience:min"}).jobs["ended"] == [60]
    assert kubesim.replay([job(0, 100, cancel_after=1)], POOL, columns={"ignore": "cancel_after"}).jobs["state"] == ["Completed"]


@pytest.mark.parametrize("value", [-1, "soon"])
def test_a_bad_cell_is_refused(value):
    with pytest.raises(ValueError, match="cancel_after"):
        kubesim.replay([job(0, 100, cancel_after=value)], POOL)
    with pytest.raises(ValueError, match="cancel_after"):
        SteppedReplay([], POOL, decisions=None).submit(duration=1, cpu=1, cancel_after=value)


def test_saturate_refuses_the_column():
    with pytest.raises(ValueError, match=r"saturate.*cancel_after"):
        kubesim.replay([job(0, 100, cancel_after=1)], POOL, saturate=100)


@pytest.mark.parametrize("decisions", ["node", "job", "allocation"])
def test_a_cancelled_job_stops_adding_to_the_total_wait(decisions):
    stepped = SteppedReplay([job(0, 100), job(1, 10, cancel_after=30), job(2, 10)], POOL, decisions=decisions, watch_latency=0)
    decision = stepped.reset()
    while decision is not None:
        decision = stepped.step({decision.jobs.index[0]: 1} if decisions == "allocation" else None)
    assert stepped.total_wait_seconds == 30 + 98


def test_a_comparison_names_the_cancelled_jobs():
    jobs = [job(0, 100, 4), job(1, 100), job(2, 50, 4, cancel_after=60)]
    comparison = kubesim.compare({"fifo": {"queue": "fifo"}, "easy": {"queue": "backfill"}}, trace=jobs, nodes=POOL, seeds=1, workers=1)
    assert "fifo cancelled 1 job" in str(comparison)


# ---- an allocator --------------------------------------------------------------------------------------------------------------------


def test_a_rejected_job_frees_its_node_in_the_same_decision(replay):
    times = []

    def allocate(decision):
        times.append(decision.time)
        return ["reject", 1] if len(decision.jobs) == 2 else [1]

    results = replay([job(0, 100), job(40, 100)], queue=Allocator(allocate))
    assert (results.jobs["state"], results.jobs["ended"]) == (["Rejected", "Completed"], [40, 140])
    assert (results.pods["reason"], results.metrics["suspensions"]) == (["Cancelled", "Completed"], 0)
    assert times == [0, 40]


def test_a_grown_job_that_is_cancelled_returns_its_spare_pods(replay):
    allocator = Allocator(lambda decision: [8] + [0] * (len(decision.jobs) - 1), max_pods=8)
    jobs = [job(0, 800, 1, cancel_after=10), job(1, 80, 1, cancel_after=5), job(2, 80, 1)]
    assert replay(jobs, queue=allocator).jobs["ended"] == [10, 6, 20]


# ---- cancel --------------------------------------------------------------------------------------------------------------------------


def test_a_cancellation_at_an_end_joins_that_instant():
    run = SteppedReplay([], POOL, decisions=None, queue="fifo")
    slow = run.submit(duration=1000, cpu=4)
    copy = run.submit(arrival=30, duration=10, cpu=4)
    assert run.advance() == [copy]
    assert run.cancel(slow) is None
    run.cancel(slow)
    run.cancel(copy)
    wide = run.submit(duration=5, cpu=8, instances=2)  # it needs a new loop
    assert run.next_time < 40.001
    assert [run.advance(40), run.advance(), run.advance()] == [[slow], [wide], []]
    assert run.job(slow) == {"state": "Cancelled", "arrival": 0, "started": 0, "ended": 40}
    assert run.job(wide)["started"] == 40
    assert run.trace.cancel_after_ns_J.tolist() == [40e9, -1, -1]


def test_a_cancellation_after_an_instant_acts_a_nanosecond_later():
    run = SteppedReplay([job(0, 10, 1), job(0, 100, 1)], POOL, decisions=None, watch_latency=0)
    assert run.advance() == [0]
    run.cancel(1)
    assert (run.advance(), run.time, run.next_time) == ([1], 10.000000001, math.inf)
    assert run.results().jobs == kubesim.replay(run.trace, POOL, watch_latency=0).jobs


@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
def test_a_job_that_has_yet_to_arrive_ends_on_arrival(queue):
    run = SteppedReplay([], POOL, decisions=None, queue=queue)
    run.cancel(run.submit(arrival=20, duration=5, cpu=1))
    assert [run.advance(19), run.advance(20)] == [[], [0]]
    assert run.job(0) == {"state": "Cancelled", "arrival": 20, "started": None, "ended": 20}


def test_cancel_never_puts_a_cancellation_off():
    run = SteppedReplay([], POOL, decisions=None, queue="fifo")
    run.submit(duration=100, cpu=1, cancel_after=5)
    assert run.advance(50) == [0]
    run.advance(50)
    run.cancel(0)
    assert run.trace.cancel_after_ns_J.tolist() == [5e9]


def test_cancel_checks_its_number_and_its_caller():
    run = SteppedReplay([job(0, 10)], 2, decisions=None, score=lambda pod, nodes: run.cancel(0))
    with pytest.raises(IndexError, match="no job 1"):
        run.cancel(1)
    with pytest.raises(TypeError):
        run.cancel(0.0)
    with pytest.raises(Exception, match="the replay is running"):
        run.advance()
    with pytest.raises(RuntimeError, match="decisions=None"):
        SteppedReplay([job(0, 10)], POOL).cancel(0)


def test_a_run_with_an_endless_job_ends_with_the_last_cancellation(replay):
    """A cluster's Pod garbage collector must not wait for its next round, since the cancelled Pod is gone."""
    jobs = [{"arrival": 0, "duration": None, "cpu": 8}, {"arrival": 1, "duration": 50, "cpu": 8, "cancel_after": 4}]
    assert replay(jobs).metrics["duration_seconds"] == 5


def test_submit_warns_of_a_unix_time_as_a_trace_does():
    jobs = [job(0, 10, cancel_after=each) for each in (60, 1_800_000_000, 1_800_000_000, math.nan)]
    run = SteppedReplay([], POOL, decisions=None)
    for each in jobs:
        run.submit(**each)
    with pytest.raises(ValueError, match="cpu"):
        run.submit(cancel_after=1_800_000_000, cpu=-1)
    while run.advance():
        pass
    with pytest.warns(UserWarning, match="over 10 years"):
        (expected,) = kubesim.replay(jobs, POOL).warnings
    assert run.results().warnings == [f"<submitted>:2: {expected.partition(': ')[2]}"]
    assert run.trace.cancel_after_ns_J.tolist() == [60e9, -1, -1, -1]


@pytest.mark.filterwarnings("ignore::kubesim.InputWarning")
@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
@pytest.mark.parametrize("columns", [{"cpu": 16}, {"node_selector": "disk=sdd"}, {"instances": 2, "gang": True}])
def test_cancelling_does_not_hide_that_a_job_can_never_run(queue, columns):
    jobs = [job(0, 6000, **columns), job(1, 6000, **columns), job(2, 60)]
    patient = kubesim.replay(jobs, POOL, queue=queue).warnings
    for count in (1, 2):
        impatient = [each | {"cancel_after": 600} for each in jobs[:count]] + jobs[count:]
        assert kubesim.replay(impatient, POOL, queue=queue).warnings == patient
    assert "(2 of 3 jobs)" in patient[0]
    assert "was replayed" in patient[1]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::kubesim.InputWarning")
@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize(("cpu", "is_hopeless"), [(16, False), (64, True)])
def test_a_job_that_leaves_before_its_node_is_launched_is_not_too_large(mode, cpu, is_hopeless):
    sizes = {"small": (1, 4), "large": (0, 32)}
    pools = [
        {"name": name, "price": 1, "count": count, "allocatable": {"cpu": size, "memory": "8Gi"}} for name, (count, size) in sizes.items()
    ]
    results = kubesim.replay([job(0, 60, cpu, cancel_after=1), job(0, 2, 1)], pools=pools, autoscaler="cluster-autoscaler", mode=mode)
    assert any("too large" in warning for warning in results.warnings) == is_hopeless
