"""A replay without ``until`` says so if it stops before the time slice of a job that would end."""

import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.studies.replay.batch import time_slices
from tests.studies.modes import assert_equal_tables, general_loop

SLICES = BatchQueue(rank="las", suspend=True, blocking=False, interval="1m")
SERVICE = {"name": "service", "arrival": 0, "duration": None, "cpu": 8}
BATCH = {"name": "batch", "arrival": 0, "duration": 600, "cpu": 8}
WARNING = "<rows>:2: job batch did not end: the run stopped before its time slice"


def is_warned(results):
    return any(WARNING in warning for warning in results.warnings)


def by_elapsed_time(jobs, now):
    return jobs.elapsed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("job", "queue"),
    [
        (BATCH, SLICES),
        (BATCH, SLICES._replace(blocking=True)),
        (BATCH | {"priority": -1}, SLICES._replace(rank=by_elapsed_time)),
        (BATCH | {"duration": None, "time_limit": 300}, SLICES),
        (BATCH | {"cpu": 4, "instances": 2, "gang": True}, SLICES),
    ],
)
def test_every_mode_warns_and_until_lets_the_job_end(job, queue):
    jobs = [SERVICE, job]
    results = kubesim.replay(jobs, 1, queue=queue)
    assert is_warned(results)
    assert_equal_tables(results, kubesim.replay(jobs, 1, queue=queue, mode="cluster"))
    with general_loop():
        assert_equal_tables(results, kubesim.replay(jobs, 1, queue=queue))
    longer = kubesim.replay(jobs, 1, queue=queue, until="1h")
    assert longer.jobs["ended"][1] is not None
    assert not is_warned(longer)


@pytest.mark.parametrize(
    ("change", "queue"),
    [
        ({"cpu": 80}, SLICES),
        ({"duration": None}, SLICES),
        ({"priority": -1}, SLICES),
        ({"node_selector": "pool=none"}, SLICES),
        ({"after": "service"}, SLICES),
        ({}, "fifo"),
        ({}, SLICES._replace(rank="fifo")),
        ({}, SLICES._replace(interval=None)),
    ],
)
def test_there_is_no_warning_if_until_would_not_help(change, queue):
    jobs = [SERVICE, BATCH | change]
    assert kubesim.replay(jobs, 1, queue=queue, until="1h").jobs["ended"][1] is None
    assert not is_warned(kubesim.replay(jobs, 1, queue=queue))


def test_there_is_no_warning_if_until_is_too_early():
    assert not is_warned(kubesim.replay([SERVICE, BATCH], 1, queue=SLICES, until="30s"))


@pytest.mark.slow
def test_compare_shows_the_warning():
    variants = {"fifo": {"queue": "fifo"}, "slices": {"queue": SLICES}}
    assert is_warned(kubesim.compare(variants, trace=[SERVICE, BATCH], nodes=1, seeds=1, workers=1))


SERVICES = [SERVICE | {"name": f"service-{number}", "cpu": 4} for number in range(6)]
SMALL_NODE = [{"name": "small", "cpu": 4, "memory_gib": 8}]
POOL = {"name": "extra", "price": 1, "max": 2, "allocatable": {"cpu": 8, "memory": "32Gi"}, "provision_time": "0s"}
FAST_SLICES = SLICES._replace(interval="1s")


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"autoscaler": "karpenter", "pools": [POOL]},
        {"autoscaler": "karpenter", "pools": [POOL], "mode": "cluster"},
        {"watch_latency": "2s"},
    ],
    ids=["karpenter", "cluster", "latency"],
)
@pytest.mark.filterwarnings("ignore::kubesim.InputWarning")
def test_a_replay_ends_although_each_endless_turn_sets_a_timer_beyond_the_next(options, monkeypatch):
    monkeypatch.setattr(time_slices, "TURNS_MAX", 50)
    results = kubesim.replay(SERVICES, SMALL_NODE, queue=FAST_SLICES, **options)
    assert 50 <= results.metrics["suspensions"] < 500
    assert not any("failures" in warning for warning in results.warnings)
    longer = kubesim.replay(SERVICES, SMALL_NODE, queue=FAST_SLICES, until="10m", **options)
    assert longer.metrics["suspensions"] > results.metrics["suspensions"]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::kubesim.InputWarning")
def test_endless_turns_do_not_end_a_replay_before_a_late_job(monkeypatch):
    monkeypatch.setattr(time_slices, "TURNS_MAX", 50)
    late = BATCH | {"arrival": 300, "duration": 1, "cpu": 4}
    results = kubesim.replay([*SERVICES, late], SMALL_NODE, queue=FAST_SLICES, autoscaler="karpenter", pools=[POOL])
    assert results.jobs["ended"][-1] > 300
