"""Combinations of a replay's options. Each runs and keeps the invariants, or is refused by name."""

from collections import Counter
from dataclasses import replace
from math import inf

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from kubesim.scheduler import ScalarPlugin
from kubesim.studies.replay.run_factory import TRACE_OPTIONS, WORKLOAD_OPTIONS
from kubesim.studies.workload import read_workload
from tests.studies.conservation import check_time_is_conserved
from tests.studies.modes import assert_equal_results

pytestmark = pytest.mark.slow

NODES = [{"name": "small", "count": 2, "cpu": 4, "memory_gib": 8}, {"name": "big", "cpu": 8, "memory_gib": 8, "gpu": 2}]
POOLS = [{"name": "extra", "price": 1, "max": 2, "allocatable": {"cpu": 8, "memory": "16Gi"}}]

NODE_NAMES = ["small-1", "small-2", "big"]
WEB = {"containers": [{"name": "web", "image": "web:1", "resources": {"requests": {"cpu": "1"}}}]}
MANIFESTS = [{
    "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
    "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": WEB}},
}]  # fmt: skip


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


def by_owner(job, placement):
    return 2 if job.owner == "a" else 0.5


def by_neighbours(job, placement):
    return 1 / min(1 + len(placement.neighbours), 3)


SPEED_RANGES = {None: lambda job: [1], by_owner: lambda job: [2 if job["owner"] == "a" else 0.5], by_neighbours: lambda job: [1 / 3, 1]}


def linked(rows, dropped):
    """Name the jobs, and turn ``after``, a distance up the table, into a name."""
    named = [
        {**row, "name": f"j{index}", "after": f"j{index - row['after']}" * (0 < row["after"] <= index)} for index, row in enumerate(rows)
    ]
    return [{key: value for key, value in row.items() if key not in dropped} for row in named]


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
    "after": st.sampled_from([0, 0, 0, 0, 1, 3]),
})  # fmt: skip
traces = st.builds(linked, st.lists(jobs, min_size=6, max_size=14), st.sets(st.sampled_from(["gpu", "priority", "instances", "after"])))
node_faults = st.builds(
    lambda kind, node, at, span: {"fault": kind, "name": node, "node": node, "at": f"{at}s"} | ({"duration": span} if span else {}),
    st.sampled_from(["fail-node", "fail-node", "fail-node", "cordon-node", "drain-node"]),
    st.sampled_from(NODE_NAMES),
    st.sampled_from([0.5, 3.5, 9.25, 21.5, 40.5]),
    st.sampled_from(["4s", "4s", "70s", "20m", None]),
)
RANDOM_FAILURES = {"fault": "random-failures", "duration": "2m", "mtbf": "60s", "mttr": "10s"}
faults = st.one_of(
    st.just([]), st.just([RANDOM_FAILURES]), *[st.lists(node_faults, min_size=1, max_size=3, unique_by=lambda each: each["node"])] * 2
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
    "karpenter": {"autoscaler": "karpenter", "pools": POOLS, "until": "5m"},
    "manifests": {"manifests": MANIFESTS},
    "speed": {"speed": by_owner},
    "neighbours": {"speed": by_neighbours},
    "checkpoint": {"checkpoint": "3s"},
    "restart_cost": {"restart_cost": "1500ms"},
    "checkpoint_cost": {"checkpoint": "6s", "checkpoint_cost": "1s"},
}


def combinations(*without):
    def merged(queue, names, faults):
        return {"queue": queue, "faults": faults or None, **{key: value for name in names for key, value in EXTRAS[name].items()}}

    drawn_faults = st.just([]) if "faults" in without else faults
    return st.builds(merged, queues, st.lists(st.sampled_from([name for name in EXTRAS if name not in without]), max_size=5), drawn_faults)


def replay(rows, nodes, **options):
    """Like ``kubesim.replay``, but also with manifests, which only the commands and ``compare`` take."""
    if "manifests" not in options:
        return kubesim.replay(rows, nodes, **options)
    inputs = {name: options.pop(name) for name in (*WORKLOAD_OPTIONS, *TRACE_OPTIONS) if name in options}
    workload = read_workload(rows, nodes=nodes, **inputs)
    return workload.start(workload.configure({"nodes": nodes, **options}), seed=0).finish()


def unless_refused(function, *arguments, **options):
    """The result, or None if the error names a cause that these combinations can have."""
    try:
        return function(*arguments, **options)
    except ValueError as error:
        causes = (
            "no job arrives in the window",
            "needs a batch queue without suspend",
            "offers no decision",
            "episode_jobs is",
            "needed for faults",
            "are the same cost",
        )
        if not any(cause in str(error) for cause in causes):
            raise
        return None


def check_time(results, options):
    seconds = {name: float(options[name][:-1]) for name in ("checkpoint", "checkpoint_cost") if name in options}
    resume_cost = 1.5 * ("restart_cost" in options or getattr(options["queue"], "resume_cost", 0) == "1500ms")
    check_time_is_conserved(results, SPEED_RANGES[options.get("speed")], **seconds, resume_cost=resume_cost)


def check_dependencies(results, rows):
    ended = {job["name"]: inf if job["ended"] is None else job["ended"] for job in results.jobs}
    after = {row["name"]: row.get("after") for row in rows}
    assert all(pod["bound"] >= ended.get(after.get(pod["job"]), 0) for pod in results.pods if pod["bound"] is not None)


def check_invariants(results, options):
    assert all(peak is None or peak <= 1 for name in results.nodes.names if name.endswith("_peak") for peak in results.nodes[name])
    starts = {}
    for pod in (pod for pod in results.pods if pod["bound"] is not None):
        starts.setdefault(pod["job"], []).append(pod["bound"])
    for job in results.jobs:
        assert job["started"] is None or job["started"] >= job["arrival"]
        assert not job["gang"] or all(count % job["pods"] == 0 for count in Counter(starts.get(job["name"], ())).values())
    check_time(results, options)
    loses_nodes = any("duration" not in fault for fault in options["faults"] or ())
    waits_for_stuck_job = any("a job that it comes after" in warning for warning in results.warnings)
    if "until" not in options and None not in results.jobs["duration"] and not loses_nodes and not waits_for_stuck_job:
        stuck = [job for job in results.jobs if job["state"] in ("Pending", "Running")]
        assert all(job["pods"] > 1 or job["cpu"] > 6 for job in stuck)
    if "quotas" in options and "manifests" not in options:
        limit = options["quotas"]["*"]["cpu"] * (len(set(results.jobs["owner"])) + 2 * ("borrowing" in options))
        assert max(results.series["cpu_allocated"]) <= limit
    if "saturate" not in options:
        read, *parts = results.accounting
        for name in ("rows", "core_hours", "gpu_hours"):
            assert read[name] == pytest.approx(sum(part[name] for part in parts), abs=1e-5)


@settings(max_examples=80, deadline=None)
@given(traces, combinations())
def test_a_replay_keeps_the_invariants(rows, options):
    if results := unless_refused(replay, rows, NODES, **options):
        check_invariants(results, options)
        check_dependencies(results, rows)


@pytest.mark.parametrize(("queue", "reboot_count"), [("fifo", 1), ("fifo", 3), ("srtf", 0), ("srtf", 2)])
@pytest.mark.parametrize("wrong_cost", [0, 0.75, 3])
def test_the_check_of_time_finds_a_wrong_restart_cost(queue, reboot_count, wrong_cost):
    reboots = [{"fault": "fail-node", "name": "big", "node": "big", "at": f"{10 + 9 * each}s", "duration": "4s"} for each in range(3)]
    rows = [{"arrival": 0, "duration": 20, "cpu": 8}, {"arrival": 2, "duration": 1, "cpu": 8}]
    results = kubesim.replay(rows, NODES, queue=queue, faults=reboots[:reboot_count], restart_cost="1500ms")
    check_time_is_conserved(results, resume_cost=1.5)
    with pytest.raises(AssertionError):
        check_time_is_conserved(results, resume_cost=wrong_cost)


@pytest.mark.parametrize("column", ["running_pod_seconds", "overhead_pod_seconds", "lost_pod_seconds", "duration"])
@pytest.mark.parametrize("error", [-1, 1])
def test_the_check_of_time_finds_a_wrong_second(column, error):
    reboot = {"fault": "fail-node", "name": "big", "node": "big", "at": "10s", "duration": "4s"}
    options = {"queue": "fifo", "faults": [reboot], **EXTRAS["checkpoint_cost"]}
    results = kubesim.replay([{"arrival": 0, "duration": 20, "cpu": 8}], NODES, **options)
    check_time(results, options)
    jobs = kubesim.Table({name: [results.jobs[name][0] + error] if name == column else results.jobs[name] for name in results.jobs.names})
    with pytest.raises(AssertionError):
        check_time(replace(results, jobs=jobs), options)


@settings(max_examples=15, deadline=None)
@given(traces, combinations("saturate", "manifests"))
def test_both_modes_agree(rows, options):
    if direct := unless_refused(kubesim.replay, rows, NODES, mode="direct", **options):
        assert_equal_results(direct, kubesim.replay(rows, NODES, mode="cluster", **options))


def test_both_modes_list_the_missing_extended_resources_in_one_order():
    rows = [{"arrival": 0, "duration": None, "gpu": gpus} for gpus in (0.6, 1, 1)]  # the third finds no room, and the pool has no GPU
    direct, cluster = (kubesim.replay(rows, NODES, mode=mode, **EXTRAS["autoscaler"]) for mode in ("direct", "cluster"))
    assert_equal_results(direct, cluster)
    assert direct.warnings[-1].endswith("extra: Insufficient gpu-share/milli, Insufficient nvidia.com/gpu")


@settings(max_examples=25, deadline=None)
@given(traces, combinations("policy"), st.sampled_from(["node", "job", "both"]))
def test_a_stepped_replay_that_leaves_each_decision_equals_the_replay(rows, options, decisions):
    if stepped := unless_refused(kubesim.SteppedReplay, rows, NODES, decisions=decisions, **options):
        decision = stepped.reset()
        while decision is not None:
            decision = stepped.step(None)
        assert stepped.results() == replay(rows, NODES, **options)


@pytest.mark.filterwarnings("ignore::UserWarning")  # an environment warns of drawn jobs that can never run
@settings(max_examples=20, deadline=None)
@given(
    traces,
    combinations("policy", "autoscaler", "karpenter", "faults", "saturate"),
    st.sampled_from(["node", "job"]),
    st.sampled_from([None, 4]),
)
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


@settings(max_examples=5, deadline=None)
@given(traces, combinations("window", "warm_start"), queues)
def test_a_comparison_has_the_metrics_of_its_replays(rows, options, other):
    variants = {"one": {"queue": options.pop("queue")}, "other": {"queue": other}}
    metrics = {"longest": lambda results: results.metrics["job_wait_max_seconds"]}
    arguments = {"metrics": metrics, "seeds": 1, "executor": 1, "progress": False}
    comparison = unless_refused(kubesim.compare, variants, trace=rows, nodes=NODES, **arguments, **options)
    if comparison is None:
        assert any(unless_refused(replay, rows, NODES, **variant, **options) is None for variant in variants.values())
        return
    for run in comparison.runs:
        expected = replay(rows, NODES, **variants[run["variant"]], **options).metrics
        assert {name: run[name] for name in expected} == expected
        assert run["longest"] == expected["job_wait_max_seconds"]
    assert comparison.answer()
