"""Whatever ran before, an episode gives what it gives on a new engine. Its results and decisions stay as they were."""

import gc
import random
import weakref
from collections import Counter
from contextlib import nullcontext, suppress
from itertools import permutations
from types import ModuleType

import numpy as np
import pytest

import kubesim
from kubesim.studies.replay import reuse
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.testing import builders
from tests.studies.modes import general_loop

pytestmark = pytest.mark.slow

NODES = [{"count": 2, "cpu": 8, "memory": "32Gi", "gpu": 2, "labels": "disk=ssd"}, {"count": 2, "cpu": 12, "memory": "32Gi", "gpu": 1}]
MANY_NODES = [{**each, "count": 60} for each in NODES]  # enough for a configuration to sample them
FEATURES = {
    "plain": {},
    "priorities": {"priority": [0, 5, 9]},
    "gangs": {"instances": [1, 2, 3], "gang": [1]},
    "shares": {"gpu": [0, 0.3, 0.5, 1]},
    "selectors": {"node_selector": ["", "disk=ssd"]},
    "limits": {"time_limit": [50, 500]},
}


@pytest.fixture(autouse=True, params=[nullcontext, general_loop], ids=["either loop", "general loop"])
def loop(request):
    with request.param():
        yield


class Abandoned(Exception):
    pass


def draw_jobs(rng, feature):
    choices = {"arrival": range(200), "duration": range(1, 300), "cpu": range(1, 9)} | FEATURES[feature]
    return {name: rng.choices(values, k=16) for name, values in choices.items()}


def packing(weight):
    strategy = {"type": "MostAllocated", "resources": [{"name": "cpu", "weight": weight}, {"name": "memory", "weight": 50}]}
    return {"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": strategy}}]}]}


def draw_options(rng):
    """Each option has its default more often than not, so that engines are used again."""
    choices = {
        "seed": [1, 2],
        "until": ["100s", "250s"],
        "queue": ["fifo", "backfill", "srtf"],
        "scheduler_config": [packing(1), packing(100), None],
        "faults": [None, [{"fault": "fail-node", "selector": "disk=ssd", "at": "1m", "duration": "10m"}]],
    }
    return {"scheduler_config": packing(50)} | {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.3}


def reading(decision):
    if isinstance(decision, kubesim.JobDecision):
        return decision.time, decision.feasible.tolist(), decision.state.free("cpu").tolist(), decision.state.node_names
    arrays = decision.feasible, decision.free("cpu"), decision.used("gpu"), decision.pod_count, decision.gpu_free, decision.pod_rows
    return decision.time, decision.pod, [each.tolist() for each in arrays]


def replayed_episodes(seed, feature):
    """Yield the results and the decisions of each call of ``replay``."""
    rng = random.Random(seed)
    nodes = MANY_NODES if feature == "plain" and seed % 2 else NODES
    for _ in range(8):
        decisions, fails = [], rng.random() < 0.2

        def policy(decision, decisions=decisions, fails=fails):
            decisions.append(decision)
            if fails and len(decisions) == 5:
                raise Abandoned
            return decision.feasible.argmax() if decision.index % 2 else None

        jobs = draw_jobs(rng, rng.choice([feature] * 4 + ["plain"]))
        with suppress(Abandoned):
            yield kubesim.replay(jobs, nodes, policy=rng.choice([None, policy]), **draw_options(rng)), decisions


def stepped_episodes(seed, feature):
    """Yield the results and the decisions of each run of one ``SteppedReplay``. Some are cut short."""
    rng = random.Random(seed)
    stepped = kubesim.SteppedReplay(draw_jobs(rng, "plain"), NODES, decisions=("node", "both")[seed % 2])
    for _ in range(8):
        decisions = []
        decision = stepped.reset(rng.randrange(3), trace=draw_jobs(rng, feature))
        for _ in range(rng.choice([3, 9, 1000])):
            if decision is not None:
                decisions.append(decision)
                decision = stepped.step(rng.choice([None, decision.feasible.argmax()]))
        yield stepped.results(), decisions


def read_afterwards(episodes):
    return [(results, results.scheduler_routes, list(map(reading, decisions))) for results, decisions in list(episodes)]


@pytest.mark.parametrize("feature", FEATURES)
@pytest.mark.parametrize("episodes", [replayed_episodes, stepped_episodes])
def test_reuse_cannot_be_seen(episodes, feature, monkeypatch, seeds=(0, 1)):
    calls = Counter()
    suits = FixedNodes.suits

    def counted(spare, config, trace):
        is_reused = suits(spare, config, trace)
        calls["reused"] += is_reused
        return is_reused

    monkeypatch.setattr(FixedNodes, "suits", counted)
    found = [read_afterwards(episodes(seed, feature)) for seed in seeds]
    assert calls["reused"] >= 2

    monkeypatch.setattr(reuse, "cluster_key", lambda workload, options: None)
    monkeypatch.setattr(FixedNodes, "suits", lambda spare, config, trace: False)
    assert found == [read_afterwards(episodes(seed, feature)) for seed in seeds]


def draw_trace(rng, need):
    """Return a trace that needs another configuration of the cluster than a plain one, as ``trace_needs`` says."""
    jobs = draw_jobs(rng, need if need in FEATURES else "plain")
    trace = kubesim.read_trace(jobs | {"instances": 130, "cpu": 0.01} if need == "a Pod per core" else jobs)
    trace.is_pod_per_core = need == "a Pod per core"
    if need == "own nodes":
        trace.nodes = [builders.node(f"own-{number}", cpu="9", memory="9Gi", pods="110") for number in range(2)]
    return trace


def outcome_of(trace, nodes, mode):
    results = kubesim.replay(trace, nodes, mode=mode, until="100s")
    return results, results.warnings, results.scheduler_routes


@pytest.mark.parametrize("nodes", [2, [{"cpu": 128, "memory": "32Gi", "gpu": 2}]], ids=["counted", "listed"])
@pytest.mark.parametrize(("earlier", "later"), list(permutations(["plain", "gangs", "shares", "own nodes", "a Pod per core"], 2)))
def test_a_setup_serves_no_trace_with_other_needs(earlier, later, nodes):
    rng = random.Random(0)
    trace = draw_trace(rng, later)
    for mode in ("auto", "cluster") if later == "gangs" else ("auto",):  # only a cluster needs the API of gangs
        kubesim.clear_caches()
        expected = outcome_of(trace, nodes, mode)
        kubesim.clear_caches()
        outcome_of(draw_trace(rng, earlier), nodes, "auto")
        assert outcome_of(trace, nodes, mode) == expected


@pytest.mark.parametrize("feature", FEATURES)
def test_a_kept_engine_keeps_no_run_alive(feature):
    reuse._last.clear()  # the test runner may have frozen an earlier engine, whose dropped parts are then never collected
    references = []

    def policy(decision):
        references.extend(map(weakref.ref, (decision._player, decision._player.trace)))

    references.append(weakref.ref(policy))
    kubesim.replay(draw_jobs(random.Random(0), feature), NODES, policy=policy, until="200s")
    del policy
    gc.collect()
    assert reuse._last[None].spare is not None
    assert [each() for each in references if each() is not None] == []


def reachable_count(root):
    """Count the objects that ``root`` keeps alive, without classes, modules and integers."""
    found, unvisited = {id(root)}, [root]
    while unvisited:
        for each in gc.get_referents(unvisited.pop()):
            is_global = isinstance(each, type | ModuleType) or (type(each) is dict and "__name__" in each)
            if id(each) not in found and not is_global and not isinstance(each, int):
                found.add(id(each))
                unvisited.append(each)
    return len(found)


@pytest.mark.parametrize("feature", FEATURES)
@pytest.mark.parametrize("weights", [[1] * 10, range(1, 11)], ids=["same", "tuned"])
def test_a_kept_engine_does_not_grow(feature, weights):
    counts = []
    for _ in range(2):
        for weight in weights:
            kubesim.replay(draw_jobs(random.Random(0), feature), NODES, scheduler_config=packing(weight))
        counts.append(reachable_count(reuse._last[None]))
    assert counts[1] - counts[0] < len(weights)


def test_a_kept_engine_is_dropped_once_its_caches_are_too_large(monkeypatch):
    """Each replay has 20 new selectors, which are estimated at over 90 KB on 50 nodes."""
    monkeypatch.setattr(reuse, "CACHED_BYTES_MAX", 300_000)
    kubesim.clear_caches()
    is_kept = []
    for episode in range(4):
        selectors = [f"rack=r{episode}-{job}" for job in range(20)]
        kubesim.replay({"arrival": range(20), "duration": 5, "cpu": 1, "node_selector": selectors}, 50)
        is_kept.append(reuse._last[None].spare is not None)
    assert is_kept[:2] == [True, True]
    assert is_kept.count(False) == 1


@pytest.mark.slow
def test_a_large_cluster_and_a_long_trace_keep_their_engine():
    engines = []
    for _ in range(2):
        kubesim.replay({"arrival": range(20_001), "duration": 5, "cpu": 1}, 2001)
        engines.append(reuse._last[None].spare)
    assert engines[0] is engines[1] is not None


def test_options_that_were_changed_in_place_are_read_again(tmp_path):
    def node_of_job(nodes, **options):
        return kubesim.replay({"arrival": [0], "duration": [5], "cpu": [1]}, nodes, **options).pods["node"][0]

    nodes, config = {"name": ["a", "b"], "cpu": np.array([2, 8]), "memory_gib": np.array([8, 8])}, packing(100)
    assert node_of_job(nodes, scheduler_config=config) == "a"
    nodes["cpu"][0] = 64
    assert node_of_job(nodes, scheduler_config=config) == "b"
    config["profiles"][0]["pluginConfig"].clear()
    assert node_of_job(nodes, scheduler_config=config) == "a"
    for name in ("c", "d"):
        (tmp_path / "nodes.csv").write_text(f"name,cpu,memory\n{name},4,8Gi\n")
        assert node_of_job(str(tmp_path / "nodes.csv")) == name


def test_each_run_has_the_warnings_of_its_options():
    options = {"nodes": [{"cpu": 8, "memory": "8Gi", "colour": "red"}], "scheduler_config": {"profiles": [{}, {"schedulerName": "other"}]}}
    first, second = (kubesim.replay(draw_jobs(random.Random(0), "plain"), **options).warnings for _ in range(2))
    assert len(first) == 2 and second == first


def test_a_policy_may_run_replays_of_its_own():
    jobs = draw_jobs(random.Random(0), "plain")
    expected = kubesim.replay(jobs, NODES)

    def policy(decision):
        assert kubesim.replay(jobs, NODES).pods == expected.pods

    assert kubesim.replay(jobs, NODES, policy=policy) == expected
