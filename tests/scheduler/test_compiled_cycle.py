"""The vector kernels, the portable kernels and the numpy plugins give the same feasible nodes, totals and placements."""

import random

import pytest

from kubesim.api.resources import pod_requests, pod_scored_requests
from kubesim.scheduler import PluginConfig, Profile, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.placement.placer import Placer
from kubesim.scheduler.placement.plan import Planner
from kubesim.scheduler.preemption.node_check import NodeCheck
from kubesim.scheduler.state.requests import requests_of
from tests.scheduler.builders import node, pod
from tests.scheduler.random_clusters import APPS, HOST, PREFERRED, REQUIRED, random_node, random_profile, random_template


@pytest.fixture(params=[False, True], ids=["vector", "portable"])
def kernels(request, monkeypatch):
    monkeypatch.setattr(Placer, "is_portable", request.param)


def named(template, name):
    return {**template, "metadata": {**template["metadata"], "name": name, "uid": name}}


def check(engine, obj):
    engine.profile_set.placers["default-scheduler"].check(engine.memo.info(obj))


def history(seed, is_checked):
    """The decisions of a cluster in which nodes, Services, Pods and nominations come and go."""
    rng, is_regular = random.Random(seed), seed % 2 == 0
    config = SchedulerConfig(profiles=(random_profile(rng),), tie_break=rng.choice(["first", "seeded"]))
    engine = SchedulingEngine(config, kubernetes_version=("1.36", "1.34", "1.37")[seed % 3])
    node_count = rng.choice([3, 20, 64, 150])
    for index in range(node_count):
        engine.add_node(random_node(rng, f"n{index}", is_regular))
    templates, decisions = [random_template(rng, is_regular) for _ in range(6)], []
    for step in range(30):
        template, name, app = rng.choice(templates), f"n{rng.randrange(node_count)}", rng.choice(APPS)
        match rng.randrange(20):
            case 0 | 1:
                engine.add_node(random_node(rng, rng.choice([name, f"new{step}"]), is_regular))
            case 2:
                engine.remove_node(name)
            case 3 | 4:
                engine.set_object("services", {"metadata": {"name": "service"}, "spec": {"selector": {"app": app}}})
            case 5 | 6 | 7 if decisions:
                engine.remove_pod(rng.choice(decisions).pod.obj)
            case 8 if step > 20:
                engine.nominate(named(rng.choice(templates), f"nominated{step}"), name)
            case 9:
                template = {**template, "metadata": {"name": "relabelled", "labels": {"app": app}}}
        if is_checked:
            check(engine, template)
        decisions += engine.schedule_all([named(template, f"p{step}-{index}") for index in range(rng.choice([1, 1, 2, 6]))])
    return [(decision.node_name, decision.message) for decision in decisions]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_vector_portable_and_numpy_cycles_agree(seed, monkeypatch):
    vector = history(seed, is_checked=True)
    monkeypatch.setattr(Placer, "is_portable", True)
    assert SchedulingEngine().profile_set.placers["default-scheduler"].scanner.scan.resources.instruction_set == "portable"
    assert history(seed, is_checked=True) == vector
    monkeypatch.setattr(Planner, "plan", lambda *_: None)
    monkeypatch.setattr(Planner, "fixed_plan", lambda *_: "the test")
    assert history(seed, is_checked=False) == vector


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["LeastAllocated", "MostAllocated"])
@pytest.mark.parametrize("bits", [12, 36, 43, 46, 56])
def test_scores_are_exact_at_every_percent(kernels, strategy, bits):
    """Utilizations on a whole percent and a byte beside it, with sizes just below each limit of the float64 paths, and beyond them."""
    rng = random.Random(bits)
    arguments = {"scoringStrategy": {"type": strategy, "resources": [{"name": "cpu", "weight": 1}, {"name": "memory", "weight": 100}]}}
    plugins = (PluginConfig("NodeResourcesFit", 1, arguments), PluginConfig("NodeResourcesBalancedAllocation"))
    engine = SchedulingEngine(SchedulerConfig(profiles=(Profile(plugins=plugins),)))
    for index in range(400):
        size = (2**bits // 100 - rng.randint(1, 9)) * 100 + rng.choice([0, rng.randrange(100)])
        engine.add_node(node(f"n{index}", memory=str(size)))
        engine.add_pod(pod(f"p{index}", "1", str(size * (index % 100 + 1) // 100 - 2), on=f"n{index}"))
    for memory in "123":
        check(engine, pod("p", "1", memory))


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "version"), [*((seed, "1.36") for seed in range(12)), *((seed, "1.34") for seed in (0, 2, 5, 7, 8, 11))])
def test_the_compiled_cycle_chooses_as_the_scanner(kernels, seed, version):
    """Nodes fill up, run out of Pod slots and go; requests are round or not, so that there are many ties or few."""
    rng, unit = random.Random(seed), 250 if seed % 3 else 1
    arguments = {"scoringStrategy": {"type": "MostAllocated" if seed & 2 else "LeastAllocated"}}
    weights = [rng.choice([1, 1, 7, 100]) for _ in range(2)]
    plugins = (PluginConfig("NodeResourcesFit", weights[0], arguments), PluginConfig("NodeResourcesBalancedAllocation", weights[1]))
    config = SchedulerConfig((Profile(plugins=(*plugins, PluginConfig("NodeAffinity"))),), tie_break="first" if seed & 1 else "seeded")
    scanning, compiled = engines = [SchedulingEngine(config, kubernetes_version=version) for _ in range(2)]
    for index in range(530):
        sizes = rng if seed < 8 else random.Random(index // 50)  # pools of equal nodes give whole blocks of ties
        made = node(f"n{index}", cpu=str(sizes.choice([2, 4, 4, 8])), memory=f"{sizes.choice([4, 16, 17])}Gi")
        made["metadata"]["labels"] = {"pool": rng.choice("ab")}
        made["status"]["allocatable"] = {**made["status"]["allocatable"], "pods": str(rng.choice([1, 110]))}
        for engine in engines:
            engine.add_node(made)
    rows = []
    for index in range(1200):
        requests = f"{rng.randrange(250, 5000, unit)}m", f"{rng.randrange(250, 9000, unit)}Mi"
        obj = pod(f"p{index}", *requests)
        obj["spec"] |= rng.choice([{}, {"nodeSelector": {"pool": "a"}}])
        info = compiled.memo.info(obj)
        rows.append(compiled.profile_set.placers["default-scheduler"].compiled.choose(info))
        scanner, info = scanning.profile_set.placers["default-scheduler"].scanner, scanning.memo.info(obj)
        assert rows[-1] == scanner.select(info, scanner.filter(info))
        for engine in engines if rows[-1] >= 0 else ():
            engine.add_pod(pod(f"p{index}", *requests, on=f"n{rows[-1]}"))
            if index % 100 == 0:
                engine.remove_node(f"n{rows[-1]}")
    assert min(rows) == -1 and len(set(rows)) > 400


@pytest.mark.parametrize("when", [REQUIRED, PREFERRED, "DoNotSchedule"])
def test_one_application_on_hundreds_of_nodes(kernels, when):
    term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "a"}}}
    rules = {
        REQUIRED: {"affinity": {"podAntiAffinity": {REQUIRED: [term]}}},
        PREFERRED: {"affinity": {"podAntiAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": term}]}}},
        "DoNotSchedule": {"topologySpreadConstraints": [{**term, "maxSkew": 1, "whenUnsatisfiable": when}]},
    }
    engine, template = SchedulingEngine(), pod("p", labels={"app": "a"}, **rules[when])
    for index in range(300):
        engine.add_node(node(f"n{index}"))
    for batch in range(3):
        engine.schedule_all([named(template, f"p{batch}-{index}") for index in range(200)])
        check(engine, template)
    assert {len(pods) for pods in engine.table.pods} == {1 if when == REQUIRED else 2}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_nominated_amounts_agree_with_a_trial_on_each_node(seed):
    rng, engine = random.Random(seed), SchedulingEngine()
    pods = [pod(f"p{index}", str(rng.randint(1, 3)), priority=rng.randrange(3)) for index in range(8)]
    for step in range(40):
        if step % 10 == 0:
            engine.add_node(node(f"n{step // 10}", pods="2"))
        engine.nominate(rng.choice(pods), f"n{rng.randrange(4)}")
        state = engine.state(rng.choice(pods))
        diagnosis, fitting = state.diagnosis(), []
        for row in engine.table.node_rows():
            with engine.table.trial(row):
                verdict = NodeCheck(state, row, engine.nominator, state.pod).rejection()
            assert (diagnosis.filter_N[row], diagnosis.code_N[row]) == (verdict or (-1, 0))
            fitting += [] if verdict else [engine.table.names[row]]
        assert engine.loop_calls.decide(state.pod).node_name in (fitting or [""])


@pytest.mark.parametrize("number", ["0", "007", "250", "9999999", "1234567890", "1.5", "+2", "1e3"])
def test_the_compiled_sum_of_requests_reads_quantities_as_the_api_does(number):
    for suffix in ("",) if "e" in number else ("", "m", "k", "M", "G", "Ki", "Mi", "Gi", "Ti"):
        requests = [dict.fromkeys(names, number + suffix) for names in (["cpu", "memory"], ["cpu", "a/b"], [])]
        spec = {"containers": [{"resources": {"requests": each}} for each in (*requests, {"cpu": 0.5})]}
        scored = pod_scored_requests(spec)
        assert requests_of(spec) == (pod_requests(spec), *[(scored["cpu"], scored["memory"])] * 2)


@pytest.mark.parametrize("is_spread", [False, True])
def test_counts_of_finished_jobs_are_dropped_and_made_again(is_spread, monkeypatch):
    monkeypatch.setattr("kubesim.scheduler.state.pod_index.SWEEP_MIN", 8)
    engine = SchedulingEngine()
    engine.add_node(node("n1"))
    for number in range(60):
        labels = {"job": str(number % 20)}
        term = {"topologyKey": HOST, "labelSelector": {"matchLabels": labels}}
        spread = {"topologySpreadConstraints": [{**term, "maxSkew": 1, "minDomains": 2, "whenUnsatisfiable": "DoNotSchedule"}]}
        template = pod("p", labels=labels, **(spread if is_spread else {"affinity": {"podAntiAffinity": {REQUIRED: [term]}}}))
        assert [engine.schedule(named(template, name)).node_name for name in "ab"] == ["n1", ""]
        engine.remove_pod(named(template, "a"))
        assert len(engine.table.index_of_pods.counters) + len(engine.table.index_of_pods.counts_by_term) <= 10


def test_each_node_may_have_a_resource_of_its_own():
    engine, count = SchedulingEngine(), 140
    for number in range(count):
        engine.add_node(node(f"n{number}", extra={f"example.com/r{number}": "3"}))
    for turn, expected_count in enumerate((2, 1)):  # in the second turn, the copies of most resources have been dropped
        for number in range(count):
            pods = [pod(f"p{turn}-{number}-{copy}", extra={f"example.com/r{number}": "1"}) for copy in range(2)]
            names = [engine.schedule(each).node_name for each in pods]
            assert list(filter(None, names)) == [f"n{number}"] * expected_count
