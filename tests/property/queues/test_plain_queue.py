"""A batch queue starts each Pod at the time, and on the node, of the plain model in plain_queue.py.

All routes of a replay share one queue, so comparing them cannot find its faults. The model is written from the manual. Its cases have
priorities, quotas with borrowing, GPUs, endless and cancelled jobs, selectors, topologies, filters, cordons and drains.

    python -m tools.tiny_search --plain-queue --cases 10000    # or --shrink SEED, for the seed of a failure here
"""

from math import inf

import pytest

import kubesim
from tests.property.queues.plain_cases import ANYWHERE, EQUAL_SCORES, check_case, draw_case, modelled
from tests.property.queues.plain_queue import QUEUES
from tests.property.queues.plain_room import Quotas, Room
from tests.property.queues.scenes import Difference
from tests.property.seeded import for_seeds


@for_seeds(50)
def test_each_pod_starts_as_in_the_plain_model(seed):
    check_case(draw_case(seed))


def test_a_job_that_can_never_start_upsets_no_reservation():
    jobs = [  # the arrival, the Pods, their cores, the duration and the owner
        (0, 3, 4, None, "a"), (20, 3, 2, 290, "c"), (190, 3, 4, None, "c"), (190, 1, 4, 210, "a"), (190, 2, 2, None, "b"),
        (330, 2, 4, 210, "a"),
    ]  # fmt: skip
    rows = [dict(zip(("arrival", "instances", "cpu", "duration", "owner"), job), gang=True, priority=0) for job in jobs]
    kept_out = {"arrival": 350, "instances": 3, "cpu": 6, "duration": 300, "owner": "a", "gang": True, "priority": 5}
    quotas = {"a": {"cpu": 24}, "b": {"cpu": 24}, "c": {"cpu": 6}}
    options = {"queue": "conservative", "tie_break": "first", "scheduler_config": EQUAL_SCORES, "quotas": quotas, "borrowing": True}
    without, beside = (kubesim.replay(trace, 4, **options).jobs["started"] for trace in (rows, [*rows, kept_out]))
    assert beside == [*without, None] and without[2] == 400


def test_a_job_that_a_service_kept_out_waits_for_the_node_whose_drain_evicts_the_service():
    jobs = [{"arrival": 0, "cpu": 3, "duration": None}, {"arrival": 260, "instances": 2, "cpu": 6, "gang": True, "duration": 70}]
    drain = {"fault": "drain-node", "node": "node-1", "at": 355, "duration": 220}
    assert kubesim.replay(jobs, 2, queue="sjf", tie_break="first", faults=[drain]).jobs["started"] == [0, 575]


def test_a_job_does_not_wait_for_a_drained_node_that_a_filter_denies_it():
    check_case(draw_case(2002374))


def test_a_job_that_can_start_only_by_preempting_endless_pods_reserves_its_quota():
    check_case(draw_case(276822109791))


def with_jobs(case, **fields):
    return case._replace(jobs=[job._replace(**fields) for job in case.jobs])


WITHOUT_A_FEATURE = {
    "priorities": lambda case: with_jobs(case, priority=0),
    "gpus": lambda case: with_jobs(case, gpu=0),
    "selectors": lambda case: with_jobs(case, nodes=ANYWHERE),
    "endless jobs": lambda case: case._replace(jobs=[job for job in case.jobs if job.duration < inf]),
    "topologies": lambda case: with_jobs(case, segment=0),
    "quotas": lambda case: case._replace(quotas=Quotas()),
    "borrowing": lambda case: case._replace(quotas=case.quotas._replace(borrowing=False)),
    "cancelling": lambda case: with_jobs(case, cancel_after=inf),
    "outages": lambda case: case._replace(outages=[]),
}


@pytest.mark.slow
@pytest.mark.parametrize("queue", QUEUES)
@pytest.mark.parametrize("feature", WITHOUT_A_FEATURE)
def test_each_feature_decides_a_start_of_each_queue(queue, feature):
    cases = (draw_case(seed, queue) for seed in range(100))
    assert any(modelled(case) != modelled(WITHOUT_A_FEATURE[feature](case)) for case in cases)


@pytest.mark.slow
@pytest.mark.parametrize("queue", ["backfill", "conservative", "srtf"])
def test_a_model_that_never_counts_slots_differs(queue, monkeypatch):
    cases = [draw_case(seed, queue, "alike", features=set()) for seed in range(30)]
    for case in cases:
        check_case(case)
    monkeypatch.setattr(Room, "are_alike", lambda self: False)
    with pytest.raises(Difference, match=queue):
        list(map(check_case, cases))
