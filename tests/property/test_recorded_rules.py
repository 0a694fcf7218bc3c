"""No score, rank or ``ScalarPlugin`` can tell whether it has a formula.

A drawn program has a pure or an impure rule, and changes what that reads, between runs and during them. The nodes, the starts, the errors,
the output and the program's own state must be those of plain calls. A formula that its first plain call refutes is a fault too.
"""

import io
import random
import warnings
from collections import Counter
from contextlib import nullcontext, redirect_stdout
from dataclasses import replace
from functools import partialmethod
from itertools import count

import numpy as np
import pytest

import kubesim
from kubesim._core.formula import guards
from kubesim.errors import PluginError
from kubesim.scheduler import ScalarPlugin
from kubesim.scheduler.framework import node_rule, rules, scalar_plugin, score_function
from kubesim.scheduler.framework.formulas import recorder, recording
from kubesim.testing import builders
from tests.property.scores.plugins import PluginProgram
from tests.property.scores.programs import Program, Unrecorded
from tests.property.seeded import Counterexample, for_seeds
from tests.scheduler.test_device_counts import device_class
from tests.scheduler.test_dynamic_resources import A, B, slice_of
from tests.studies.modes import general_loop

JOB_COUNT = 40
NODES = [{"count": 3, "cpu": 16, "memory": "64Gi", "gpu": 2}, {"count": 4, "cpu": 30, "memory": "32Gi"}]
FEW_NODES = [{"count": 2, "cpu": 6, "memory": "16Gi", "gpu": 2}]
QUEUES = (
    {}, {}, {"blocking": False}, {"backfill": True}, {"backfill": "conservative"}, {"suspend": True, "blocking": False}, {"interval": "7s"},
)  # fmt: skip
reached = Counter()


def draw_jobs(rng, gap):
    arrays = np.random.default_rng(rng.randrange(2**32))
    return {
        "arrival": np.cumsum(arrays.integers(0, gap + 1, JOB_COUNT)),
        "duration": arrays.integers(1, 60, JOB_COUNT),
        "cpu": arrays.integers(1, 40, JOB_COUNT) / 10,
        "memory": arrays.integers(0, 24, JOB_COUNT) * 2**28,
        "gpu": arrays.choice(rng.choice([[0], [0, 0, 0, 1]]), JOB_COUNT),
        "owner": arrays.integers(0, rng.choice([1, 3, 9]), JOB_COUNT),
        "priority": arrays.integers(0, rng.choice([1, 1, 2]), JOB_COUNT),
        "weight": arrays.integers(0, 5, JOB_COUNT) / 2,
    }


# ---- the hosts. Each yields what it has decided, and then its routes. It calls ``tick`` wherever a user's code can run ---------------


def score_in_replays(rng, score, tick):
    jobs = draw_jobs(rng, gap=2)
    with general_loop() if rng.random() < 0.3 else nullcontext():
        for _ in range(2):
            results = kubesim.replay(jobs, NODES, score=score)
            yield results.pods["node"]
            yield results.scheduler_routes
            tick(is_due=True)


def score_behind_a_queue(rng, score, tick):
    queue = kubesim.BatchQueue(rank=lambda jobs, now: tick() or jobs.arrival, **rng.choice(QUEUES))
    results = kubesim.replay(draw_jobs(rng, gap=2), NODES, score=score, queue=queue)
    yield results.pods["node"]
    yield results.scheduler_routes


def score_in_an_engine(rng, score, tick):
    engine = kubesim.SchedulingEngine(score=score)
    for number in range(JOB_COUNT):
        while len(engine.node_table().names) < 4 or rng.random() < 0.1:
            engine.add_node(builders.node(f"n{rng.random()}", cpu=rng.choice(["30", "64"]), memory="128Gi"))
        yield engine.schedule(builders.pod(f"p{number}", cpu=f"{rng.randint(1, 40)}00m", memory=f"{rng.randint(1, 9)}Gi")).node_name
        tick()
    yield engine.routes()


def score_in_steps(rng, score, tick):
    run = kubesim.SteppedReplay(draw_jobs(rng, gap=2), NODES, decisions="job", score=score)
    decision = run.reset()
    while decision is not None:
        tick()
        decision = run.step(int(decision.feasible.argmax()))
    yield run.results().pods["node"]
    yield run.results().scheduler_routes


def rank_in_a_replay(rng, rank, tick):
    options = rng.choice([{}, {}, {"score": lambda pod, nodes: tick() or nodes.free("cpu")}, {"checkpoint": "9s"}])
    queue = kubesim.BatchQueue(rank=rank, **rng.choice(QUEUES))
    with general_loop() if rng.random() < 0.15 else nullcontext():
        results = kubesim.replay(draw_jobs(rng, gap=rng.choice([1, 6])), FEW_NODES, queue=queue, **options)
    yield repr(results.jobs["started"]), results.pods["node"], results.warnings
    yield results.scheduler_routes


def rank_with_submissions(rng, rank, tick):
    columns = draw_jobs(rng, gap=4)
    columns["owner"] = columns["owner"].astype(str)
    first, *later = (dict(zip(columns, row)) for row in zip(*(column.tolist() for column in columns.values())))
    run = kubesim.SteppedReplay([first], FEW_NODES, decisions=None, queue=kubesim.BatchQueue(rank=rank, **rng.choice(QUEUES)))
    for job in later:
        del job["weight"]  # only a trace has extra columns
        run.submit(**job)
        while ended := run.advance(until=job["arrival"]):
            yield ended
        tick()
    yield repr(run.results().jobs["started"])
    yield run.results().scheduler_routes


def plugin_in_an_engine(rng, plugin, tick):
    """The rows of removed nodes stay empty, one node's storage is too large for a float, and some nodes have devices as their GPUs."""
    engine = kubesim.SchedulingEngine(scheduler_plugins=[plugin])
    names = [f"n{number}" for number in range(rng.choice([5, 14, 14, 70]))]
    for name in names:
        amounts = {"nvidia.com/gpu": rng.choice("0028"), "ephemeral-storage": rng.choice(["0", "9Gi", "9Gi", str(2**53 + 1)])}
        engine.add_node(builders.node(name, cpu=rng.choice(["4", "7", "14", "30100m"]), memory=f"{rng.randint(8, 64)}Gi", **amounts))
    if rng.random() < 0.15:
        engine.set_object("deviceclasses", device_class("gpu", extendedResourceName="nvidia.com/gpu"))
        for name in names[::2]:
            engine.set_object("resourceslices", slice_of(name, A, B))
    for number in range(JOB_COUNT // 2):
        pod = builders.pod(f"p{number}", cpu=f"{rng.randint(1, 40)}00m", memory=f"{rng.randint(1, 9)}Gi", priority=rng.choice([0, 0, 9]))
        requests = pod["spec"]["containers"][0]["resources"]["requests"]
        requests |= rng.choice([{}, {}, {}, {"nvidia.com/gpu": "1"}])
        if rng.random() < 0.1:
            del requests["memory"]
        if number > 3 and rng.random() < 0.3:  # these Pods differ only in fields that the plugin has not read of the first ones
            requests.update(cpu="100m", memory="1Gi")
            more = {"cpu": f"{rng.randint(2, 9)}00m"}
            pod["spec"] |= rng.choice([{"overhead": more}, {"initContainers": [{"name": "first", "resources": {"requests": more}}]}])
        if rng.random() < 0.1 and len(names) > 3:
            engine.remove_node(names.pop(rng.randrange(len(names))))
        decision = engine.schedule(pod)
        yield decision.node_name, decision.message
        tick()
    yield engine.routes()


def plugin_in_a_replay(rng, plugin, tick):
    nodes = rng.choice([NODES, FEW_NODES])
    results = kubesim.replay(draw_jobs(rng, gap=2), nodes, scheduler_plugins=[plugin], queue=rng.choice(["kubernetes", "backfill"]))
    yield results.pods["node"], results.pods["wait_reason"]
    yield results.scheduler_routes


PLUGIN_HOSTS = (plugin_in_an_engine, plugin_in_an_engine, plugin_in_an_engine, plugin_in_a_replay)
SCORE_HOSTS = (score_in_replays, score_behind_a_queue, score_in_an_engine, score_in_steps)
RANK_HOSTS = (rank_in_a_replay, rank_in_a_replay, rank_with_submissions)


def outcome_of(program, host, seed, wrap):
    """Return all that a user sees, and the routes."""
    rng = random.Random(seed)
    scope = program.run()
    ticks = count()
    due_ticks = rng.sample(range(JOB_COUNT), rng.choice([0, 1, 1, 3]))
    changes = random.Random(seed)

    def tick(is_due=False):
        if is_due or next(ticks) in due_ticks:
            exec(changes.choice(program.changes), scope)

    seen = []
    with warnings.catch_warnings(), np.errstate(), redirect_stdout(io.StringIO()) as output:
        warnings.simplefilter("ignore")
        warnings.simplefilter(rng.choice(["ignore", "ignore", "ignore", "error"]), RuntimeWarning)
        try:
            for each in host(rng, wrap(scope["rule"]), tick):
                seen.append(each)
        except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError, RuntimeWarning, PluginError) as error:
            seen.append(f"{type(error).__name__}: {error}".replace("rank rule", "rank function"))
    routes = [each for each in seen if isinstance(each, kubesim.scheduler.Routes)]
    return [seen, scope["seen"](), output.getvalue()], routes


def check_rule(seed, is_rank):
    rng = random.Random(seed)
    program = Program(rng, is_rank)
    host = rng.choice(RANK_HOSTS if is_rank else SCORE_HOSTS)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(score_function, "FORMULA_PODS_MIN", rng.choice([1, 5]))
        patch.setattr(rules, "PLAIN_RANK_COUNT", rng.choice([1, 5]))
        patch.setattr(score_function, "PLAIN_CHOICE_COUNT", rng.choice([1, 5]))
        expected, _ = outcome_of(program, host, seed, Unrecorded)
        found, all_routes = outcome_of(program, host, seed, lambda rule: rule)
    if found != expected:
        raise Counterexample("a formula has changed the outcome", source=program.source, host=host.__name__, found=found, expected=expected)
    for routes in all_routes:
        work = routes.plugins["rank" if is_rank else "score"]
        if "plain call" in work.no_formula_reason:
            raise Counterexample(work.no_formula_reason, source=program.source, host=host.__name__)
        reached[host.__name__] += work.formula_choices > 0


def plugin_outcome_of(program, host, seed, rows_min):
    """Return what ``outcome_of`` does, with each array that the plugin gives to the scheduler, and its work apart from the formulas."""
    arrays = []

    def logged(plugin, method, state, rows):
        results = method(plugin, state, rows)
        arrays.append(repr((results.dtype, (results + 0).tolist())))  # the sign of a zero is no part of a score
        return results

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scalar_plugin, "ROWS_MIN", rows_min)
        for name in ("filter", "score"):
            patch.setattr(ScalarPlugin, name, partialmethod(logged, getattr(ScalarPlugin, name)))
        (seen, *state), all_routes = outcome_of(program, host, seed, lambda rule: rule)
    works = [routes.plugins["Drawn"] for routes in all_routes]
    return [seen, *state, arrays, [replace(work, formula_choices=0, no_formula_reason="") for work in works]], works


def check_plugin(seed):
    rng = random.Random(seed)
    program = PluginProgram(rng)
    host = rng.choice(PLUGIN_HOSTS)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node_rule, "RECORDING_COST", rng.choice([1, 1, 20]))
        patch.setattr(node_rule, "PAUSE_FACTOR", 2)
        expected, _ = plugin_outcome_of(program, host, seed, rows_min=2**62)
        found, works = plugin_outcome_of(program, host, seed, rows_min=rng.choice([1, 4]))
    if found != expected:
        raise Counterexample("a formula has changed the outcome", source=program.source, host=host.__name__, found=found, expected=expected)
    for work in works:
        if "plain call" in work.no_formula_reason:
            raise Counterexample(work.no_formula_reason, source=program.source, host=host.__name__)
        reached[host.__name__] += work.formula_choices > 0


@pytest.mark.sampled(0.2)
@for_seeds(50)
def test_a_plugin_acts_as_with_plain_calls(seed):
    check_plugin(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [766379068, 766379114, 766379305])
def test_the_nodes_before_an_error_count_as_scored(seed):
    check_plugin(seed)


@for_seeds(40)
def test_a_score_acts_as_with_plain_calls(seed):
    check_rule(seed, is_rank=False)


@for_seeds(30)
def test_a_rank_acts_as_with_plain_calls(seed):
    check_rule(seed, is_rank=True)


@pytest.mark.slow
def test_each_host_gets_formulas():
    reached.clear()
    for seed in range(80):
        check_rule(seed, is_rank=seed % 2)
    for seed in range(40):
        check_plugin(seed)
    assert min(reached[host.__name__] for host in (*SCORE_HOSTS, *RANK_HOSTS, *PLUGIN_HOSTS)) >= 2


# ---- planted bugs --------------------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ITEM", "OWN_ITEM", "IN_CLASS", "IN_TYPE", "CODE", "CELL", "ATTRIBUTE", "RESULT", "ITEMS", "BYTES"])
def test_a_missing_kind_of_guard_is_noticed(name, monkeypatch):
    class Forgetful:
        def __init__(self):
            self.kept = guards.Guards()

        def assume(self, kind, *arguments):
            return (guards.Guards() if kind == getattr(guards, name) else self.kept).assume(kind, *arguments)

    def complete(recorded, call, complete=recorder._complete):
        complete(recorded, call)
        recorded.guards = recorded.guards.kept

    monkeypatch.setattr(recording, "Guards", Forgetful)
    monkeypatch.setattr(recorder, "_complete", complete)
    with pytest.raises(Counterexample, match="changed the outcome"):
        for seed in range(2000):
            check_rule(seed, is_rank=False)


PLUGIN_BUGS = {
    "integers count as exact": (recording.Recording, "doubt_unless_exact", lambda *_: None),
    "all Pods count as plain": (node_rule, "OTHER_REQUEST_FIELDS", frozenset()),
    "branches have no guard": (recording.Recording, "require", lambda *_: None),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PLUGIN_BUGS)
def test_a_wrong_path_of_a_plugin_is_noticed(name, monkeypatch):
    monkeypatch.setattr(*PLUGIN_BUGS[name])
    with pytest.raises(Counterexample):
        for seed in range(2000):
            check_plugin(seed)
