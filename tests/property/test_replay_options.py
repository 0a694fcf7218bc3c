"""Combinations of a replay's options. Each runs and keeps the invariants, or is refused by name."""

from collections import Counter

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from kubesim.scheduler import ScalarPlugin
from tests.studies.modes import assert_equal_results

NODES = [{"name": "small", "count": 2, "cpu": 4, "memory_gib": 8}, {"name": "big", "cpu": 8, "memory_gib": 8, "gpu": 2}]
POOLS = [{"name": "extra", "price": 1, "max": 2, "allocatable": {"cpu": 8, "memory": "16Gi"}}]


class Crowded(ScalarPlugin):
    name = "Crowded"

    def filter_node(self, pod, node):
        return "node(s) had three Pods" if len(node.pods) >= 3 else None


def last_node(decision):
    return decision.feasible.nonzero()[0][-1]


def oldest_per_core(jobs, now):
    return (jobs.arrival - now) / np.maximum(jobs.request("cpu"), 1)


def shortest(job):
    return job.duration


jobs = st.fixed_dictionaries({
    "arrival": st.integers(0, 20),
    "duration": st.sampled_from([0, 1, 2.5, 7, 7, 20, 20, 45, None]),
    "cpu": st.sampled_from([0.5, 1, 2, 3, 4, 4, 9]),
    "memory_gib": st.sampled_from([1, 1, 5]),
    "gpu": st.sampled_from([0, 0, 0, 0, 0.6, 1]),
    "priority": st.sampled_from([0, 0, 0, 9]),
    "instances": st.sampled_from([1, 1, 2, 3]),
    "gang": st.booleans(),
    "time_limit": st.sampled_from([None, None, 5, 60]),
    "owner": st.sampled_from("ab"),
})  # fmt: skip
traces = st.builds(
    lambda rows, dropped: [{key: value for key, value in row.items() if key not in dropped} for row in rows],
    st.lists(jobs, min_size=6, max_size=14),
    st.sets(st.sampled_from(["gpu", "priority", "instances"])),
)
queues = st.one_of(
    st.sampled_from(["kubernetes", "fifo", "sjf", "backfill", "conservative", "srtf", "las", shortest]),
    st.builds(
        lambda **options: BatchQueue(**options),  # noqa: PLW0108 (else hypothesis draws the other fields too)
        rank=st.sampled_from([None, "las", oldest_per_core]),
        backfill=st.sampled_from([False, False, True, "conservative"]),
        blocking=st.booleans(),
        interval=st.sampled_from([None, "4s"]),
    ),
    st.builds(
        lambda **options: BatchQueue(**options),  # noqa: PLW0108 (else hypothesis draws the other fields too)
        rank=st.sampled_from([None, "srtf", "las"]),
        blocking=st.booleans(),
        interval=st.sampled_from([None, "4s"]),
        suspend=st.just(True),
        resume_cost=st.sampled_from(["0s", "1500ms"]),
    ),
)
EXTRAS = {
    "quotas": {"quotas": {"*": {"cpu": 9}}},
    "borrowing": {"quotas": {"*": {"cpu": 6}}, "borrowing": True},
    "window": {"window": "3..30"},
    "warm_start": {"window": "8..", "warm_start": True},
    "load": {"load": 2},
    "limit": {"limit": 9},
    "saturate": {"saturate": 120},
    "until": {"until": "25s"},
    "overcommit": {"overcommit": 1.5},
    "plugin": {"scheduler_plugins": [Crowded]},
    "policy": {"policy": last_node},
    "tie_break": {"tie_break": "first"},
    "autoscaler": {"autoscaler": "cluster-autoscaler", "pools": POOLS, "until": "5m"},
}


def combinations(*without):
    names = st.lists(st.sampled_from([name for name in EXTRAS if name not in without]), max_size=4)
    return st.builds(lambda queue, names: {"queue": queue, **{k: v for name in names for k, v in EXTRAS[name].items()}}, queues, names)


def unless_refused(function, *arguments, **options):
    """The result, or None if the error names a cause that these combinations can have."""
    try:
        return function(*arguments, **options)
    except ValueError as error:
        causes = ("no job arrives in the window", "needs a batch queue without suspend", "offers no decision", "episode_jobs is")
        if not any(cause in str(error) for cause in causes):
            raise
        return None


def check_invariants(results, options):
    pods, end = list(results.pods), results.series["time"][-1]
    assert all(peak is None or peak <= 1 for name in results.nodes.names if name.endswith("_peak") for peak in results.nodes[name])
    run, starts = Counter(), {}
    for pod in (pod for pod in pods if pod["bound"] is not None):
        run[pod["job"]] += (end if pod["ended"] is None else pod["ended"]) - pod["bound"]
        starts.setdefault(pod["job"], []).append(pod["bound"])
    for job in results.jobs:
        assert job["started"] is None or job["started"] >= job["arrival"]
        assert not job["gang"] or all(count % job["pods"] == 0 for count in Counter(starts.get(job["name"], ())).values())
        if job["state"] == "Completed":
            cost = 1.5 * (getattr(options["queue"], "resume_cost", 0) == "1500ms") * (job["pods"] if job["gang"] else 1)
            work = job["pods"] * job["duration"] + job["lost_pod_seconds"] + cost * job["suspensions"]
            assert run[job["name"]] == pytest.approx(work, abs=0.01)
    if "until" not in options and None not in results.jobs["duration"]:
        stuck = [job for job in results.jobs if job["state"] in ("Pending", "Running")]
        assert all(job["pods"] > 1 or job["cpu"] > 6 for job in stuck)
    if "quotas" in options:
        limit = options["quotas"]["*"]["cpu"] * (len(set(results.jobs["owner"])) + 2 * ("borrowing" in options))
        assert max(results.series["cpu_allocated"]) <= limit
    if "saturate" not in options:
        read, *parts = results.accounting
        for name in ("rows", "core_hours", "gpu_hours"):
            assert read[name] == pytest.approx(sum(part[name] for part in parts), abs=1e-5)


@pytest.mark.slow
@settings(max_examples=80, deadline=None, derandomize=True)
@given(traces, combinations())
def test_a_replay_keeps_the_invariants(rows, options):
    if results := unless_refused(kubesim.replay, rows, NODES, **options):
        check_invariants(results, options)


@settings(max_examples=15, deadline=None, derandomize=True)
@given(traces, combinations("saturate"))
def test_both_modes_agree(rows, options):
    if direct := unless_refused(kubesim.replay, rows, NODES, mode="direct", **options):
        assert_equal_results(direct, kubesim.replay(rows, NODES, mode="cluster", **options))


@settings(max_examples=25, deadline=None, derandomize=True)
@given(traces, combinations("policy"), st.sampled_from(["node", "job", "both"]))
def test_a_stepped_replay_that_leaves_each_decision_equals_the_replay(rows, options, decisions):
    if stepped := unless_refused(kubesim.SteppedReplay, rows, NODES, decisions=decisions, **options):
        decision = stepped.reset()
        while decision is not None:
            decision = stepped.step(None)
        assert stepped.results() == kubesim.replay(rows, NODES, **options)


@pytest.mark.slow
@settings(max_examples=20, deadline=None, derandomize=True)
@given(traces, combinations("policy", "autoscaler", "saturate"), st.sampled_from(["node", "job"]), st.sampled_from([None, 4]))
def test_an_episode_of_random_actions_keeps_the_invariants(rows, options, decisions, episode_jobs):
    pytest.importorskip("gymnasium")
    from kubesim.studies.environment import SchedulingEnv

    env = unless_refused(SchedulingEnv, rows, NODES, decisions=decisions, slots=3, episode_jobs=episode_jobs, **options)
    if env is None or unless_refused(env.reset, seed=1) is None:
        return
    env.action_space.seed(1)
    total, is_over = 0, False
    while not is_over:
        observation, reward, terminated, truncated, _ = env.step(env.action_space.sample())
        assert observation in env.observation_space and reward <= 0 and ("until" in options or not truncated)
        total, is_over = total + reward, terminated or truncated
    assert -3600 * total == pytest.approx(env.replay.total_wait_seconds)
    check_invariants(env.replay.results(), options)


@settings(max_examples=5, deadline=None, derandomize=True)
@given(traces, combinations("window", "warm_start"), queues)
def test_a_comparison_has_the_metrics_of_its_replays(rows, options, other):
    variants = {"one": {"queue": options.pop("queue")}, "other": {"queue": other}}
    metrics = {"longest": lambda results: results.metrics["job_wait_max_seconds"]}
    comparison = kubesim.compare(variants, trace=rows, nodes=NODES, metrics=metrics, seeds=1, executor=1, progress=False, **options)
    for run in comparison.runs:
        expected = kubesim.replay(rows, NODES, **variants[run["variant"]], **options).metrics
        assert {name: run[name] for name in expected} == expected
        assert run["longest"] == expected["job_wait_max_seconds"]
    assert comparison.answer()
