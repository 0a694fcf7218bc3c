"""``keep_progress=False``: a suspension loses the work since the last checkpoint."""

import pytest

import kubesim
from kubesim import BatchQueue
from tests.studies.conservation import check_accounts

NODE = [{"cpu": 8, "memory": "64Gi"}]
PAIR = [{"arrival": 0, "duration": 100, "cpu": 8}, {"arrival": 10, "duration": 20, "cpu": 8}]
# A speed keeps a replay out of the array loop.
ROUTES = pytest.mark.parametrize(
    "route", [{}, {"speed": lambda job, placement: 1}, {"mode": "cluster"}], ids=["array", "general", "cluster"]
)


@ROUTES
@pytest.mark.parametrize(("checkpoint", "lost"), [(None, 10), ("4s", 2)])
def test_a_suspension_loses_work_and_costs_one_restart(route, checkpoint, lost):
    results = kubesim.replay(PAIR, NODE, queue="srtf", checkpoint=checkpoint, restart_cost="5s", keep_progress=False, **route)
    assert results.jobs["ended"] == [125 + lost, 30]
    assert results.jobs["lost_pod_seconds"] == [lost, 0]
    assert results.jobs["overhead_pod_seconds"] == [5, 0]
    assert (results.metrics["suspensions"], results.metrics["preemptions"]) == (1, 0)


def test_the_array_loop_plays_it():
    assert kubesim.replay(PAIR, NODE, queue="srtf", keep_progress=False).scheduler_routes.loop == "array"


@ROUTES
def test_lost_time_does_not_count_against_a_time_limit(route):
    jobs = [PAIR[0] | {"time_limit": 100}, PAIR[1]]
    results = kubesim.replay(jobs, NODE, queue="srtf", keep_progress=False, **route)
    assert results.jobs["state"] == ["Completed", "Completed"]


def test_a_rank_sees_the_remaining_time_grow_at_the_suspension():
    seen = {}

    def shortest(jobs, now):
        seen.setdefault(now, (jobs.remaining[0], jobs.elapsed[0]))
        return jobs.remaining

    late = {"arrival": 15, "duration": 500, "cpu": 8}
    kubesim.replay([*PAIR, late], NODE, queue=BatchQueue(rank=shortest, suspend=True, blocking=False), keep_progress=False)
    assert (seen[10], seen[15]) == ((90, 10), (100, 10))


def test_submitted_jobs_lose_work_too():
    run = kubesim.SteppedReplay([], NODE, decisions=None, queue="srtf", keep_progress=False)
    for job in PAIR:
        run.submit(**job)
    while run.advance():
        pass
    assert run.results().jobs["ended"] == [130, 30]


@pytest.mark.parametrize("route", [{}, {"speed": lambda job, placement: 1}], ids=["array", "general"])
@pytest.mark.parametrize("shape", [{"cpu": 8}, {"cpu": 4, "instances": 2, "gang": True}, {"cpu": 4, "instances": 2}])
def test_time_slices_that_save_nothing_end_with_a_warning(route, shape):
    jobs = [{"arrival": 0, "duration": 100, **shape}] * 2
    slices = BatchQueue(rank="las", blocking=False, suspend=True, interval="10s")
    with pytest.warns(kubesim.InputWarning, match="interrupted 1,000 times in a row without saving work"):
        results = kubesim.replay(jobs, NODE, queue=slices, keep_progress=False, **route)
    assert sorted(results.jobs["state"]) == ["Completed", "Pending"]
    check_accounts(results)
    saving = kubesim.replay(jobs, NODE, queue=slices, keep_progress=False, checkpoint="5s", **route)
    assert saving.jobs["state"] == ["Completed", "Completed"]


def test_other_values_are_refused():
    with pytest.raises(ValueError, match="keep_progress is 'no'; expected True or False"):
        kubesim.replay(PAIR, NODE, keep_progress="no")
