"""Direct mode against cluster mode: equal tables and metrics, Pod by Pod."""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim.scheduler import Profile, ScalarPlugin, SchedulerConfig
from kubesim.scheduler.config.profile import DEFAULT_PLUGINS
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from tests.studies.modes import assert_equal_results, general_loop

pytestmark = pytest.mark.slow


class Crowded(ScalarPlugin):
    name, weight = "Crowded", 3

    def filter_node(self, pod, node):
        return "node(s) had three Pods" if len(node.pods) >= 3 and pod["spec"]["priority"] < 100 else None

    def score_node(self, pod, node):
        return 10 * min(len(node.pods), 10)


class Emptiest(ScalarPlugin):
    """Only a score, so that rejections stay compiled."""

    name = "Emptiest"

    def score_node(self, pod, node):
        return 100 - min(len(node.pods), 100)


class EmptiestGpu(GpuDevices):
    name = "EmptiestGpu"

    def choose_shared(self, pod, row, free):
        return free.index(max(free))


def scheduler(arguments=(), without="", **options):
    plugins = [replace(each, arguments=dict(arguments).get(each.name, {})) for each in DEFAULT_PLUGINS if each.name != without]
    return SchedulerConfig((Profile(plugins=tuple(plugins)),), **options)


def tightest(decision):
    free = decision.free("cpu") + decision.gpu_free.sum(axis=1)
    return None if decision.index % 3 == 0 else min(decision.feasible.nonzero()[0], key=free.__getitem__)


def assert_modes_agree(rows, nodes, **options):
    direct, cluster = (kubesim.replay(rows, nodes, mode=mode, **options) for mode in ("direct", "cluster"))
    assert_equal_results(direct, cluster)
    if direct.scheduler_routes.loop == "array":
        with general_loop():
            assert_equal_results(kubesim.replay(rows, nodes, mode="direct", **options), cluster)
    return direct


# Times that are equal, a watch latency apart or closer, and at the ends of back-offs and the queue's flushes.
times = st.one_of(
    st.integers(0, 12),
    st.sampled_from([0.001, 0.002, 0.003, 0.0004, 0.0015, 0.988, 0.989, 1.001, 1.002, 1.0025, 329.988, 329.989, 400]),
    st.integers(0, 5_000_000).map(lambda micros: micros / 1e6),
)
pods = st.fixed_dictionaries({
    "arrival": times,
    "duration": st.one_of(times, times, times, times, st.none()),
    "cpu": st.sampled_from([0, 0.5, 1, 1, 2, 3, 4, 64]),
    "memory_gib": st.sampled_from([0, 1, 1, 6]),
    "gpu": st.sampled_from([0, 0, 0, 0, 0, 0.3, 0.6, 1, 2]),
    "priority": st.sampled_from([0, 0, 0, 100, 1000]),
    "node_selector": st.sampled_from(["", "", "", "", "size=big", "size=none"]),
    "instances": st.sampled_from([1, 1, 1, 2, 3, 6]),
    "gang": st.booleans(),
    "time_limit": st.sampled_from([None, None, None, 1.5, 2]),
})  # fmt: skip
pools = st.tuples(
    st.fixed_dictionaries({"name": st.just("small"), "count": st.integers(1, 5), "cpu": st.sampled_from([2, 4]), "memory_gib": st.just(8)}),
    st.fixed_dictionaries({
        "name": st.just("big"), "count": st.integers(1, 2), "cpu": st.just(8), "memory_gib": st.sampled_from([8, 32]),
        "gpu": st.sampled_from([1, 2, 4]), "labels": st.just("size=big"), "pods": st.sampled_from([4, 110]),
    }),
)  # fmt: skip
CONFIGS = [
    None,
    scheduler({"NodeResourcesFit": {"scoringStrategy": {"type": "MostAllocated"}}}),
    scheduler({"DefaultPreemption": {"minCandidateNodesAbsolute": 1}}),
    scheduler(without="DefaultPreemption"),
    scheduler(batch_max=2),
    scheduler(cycle_ns=400_000),
    scheduler(backoff_initial_ns=3 * 10**9, unschedulable_max_ns=20 * 10**9),
]
options = st.fixed_dictionaries({
    "tie_break": st.sampled_from(["first", "seeded"]),
    "seed": st.integers(0, 3),
    "scheduler_config": st.sampled_from(CONFIGS),
    "scheduler_plugins": st.sampled_from([[], [], [], [Crowded], [Emptiest], [EmptiestGpu]]),
    "backlog": st.sampled_from(["screened", "screened", "upstream"]),
    "policy": st.sampled_from([None, None, None, tightest]),
    "until": st.sampled_from([None, None, "1003ms", "500s"]),
    "kubernetes_version": st.sampled_from([None, None, "1.34", "1.37"]),
})  # fmt: skip


@settings(max_examples=60, deadline=None)
@given(st.lists(pods, min_size=8, max_size=30), st.sets(st.sampled_from(["gpu", "priority", "node_selector", "instances"])), pools, options)
def test_both_modes_give_the_same_results(rows, dropped, pools, options):
    rows = [{key: value for key, value in row.items() if key not in dropped} for row in rows]
    assert_modes_agree(rows, list(pools), **options)


def test_a_victim_may_end_during_the_cycle_that_chooses_it():
    nodes = [{"name": "only", "cpu": 1, "memory_gib": 1}]
    rows = [{"arrival": 0, "duration": 2, "cpu": 1, "priority": 0}, {"arrival": 2.25, "duration": 1, "cpu": 1, "priority": 100}]
    results = assert_modes_agree(rows, nodes, scheduler_config=scheduler(cycle_ns=500_000_000))
    assert results.jobs["state"] == ["Completed", "Completed"]


def overloaded(seed):
    """Up to 140 nodes, so that preemption and scoring sample them, under bursts of equal Pods that request more than there is."""
    rng = Random(seed)
    count = 70 if seed % 4 == 0 else rng.randrange(4, 12)
    nodes = [
        {"name": "plain", "count": count, "cpu": 4, "memory_gib": 16, "labels": "pool=plain"},
        {"name": "gpus", "count": count, "cpu": 4, "memory_gib": 8, "gpu": 2, "labels": "pool=gpus"},
    ]
    rows = []
    for _ in range(4 * min(count, 16)):
        instances = rng.choice([1, 1, 2, 4]) * (1 + count // 30)
        rows.append({
            "arrival": rng.choice([rng.randrange(30), round(rng.uniform(0, 30), 4)]),
            "duration": rng.choice([5, 20, round(rng.uniform(1, 90), 3)]),
            "cpu": rng.choice([1, 2, 3, round(rng.uniform(0.5, 4), 2)]), "memory_gib": rng.choice([1, 5]),
            "gpu": rng.choice([0, 0, 0, 0.3, 0.7, 1]) * (seed % 2), "priority": rng.choice([0, 0, 10, 100, 1000]),
            "node_selector": rng.choice(["", "", "", "pool=gpus"]), "instances": instances, "gang": seed % 3 == 2 and rng.random() < 0.3,
        })  # fmt: skip
    config = scheduler(percentage=0) if seed % 8 == 4 else CONFIGS[seed % 3]
    return rows, nodes, {"scheduler_config": config, "tie_break": rng.choice(["first", "seeded", "seeded"]), "seed": seed}


@pytest.mark.parametrize(("seed", "version"), [*((seed, None) for seed in range(8)), (1, "1.34"), (2, "1.37"), (5, "1.37")])
def test_both_modes_agree_on_a_full_cluster(seed, version):
    rows, nodes, options = overloaded(seed)
    assert assert_modes_agree(rows, nodes, kubernetes_version=version, **options).metrics["preemptions"] > 0
