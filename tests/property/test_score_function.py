"""A user's ``score`` chooses the nodes that a plain loop would, and ``per_node`` changes no result.

1. In each way to run a replay, and in a ``Cluster``, the function gets the calls of a plain loop, and the Pods get its nodes.
2. So does an engine, whatever happens to its nodes and Pods between two decisions.
3. In any scene of a replay, with queues, gangs, priorities and sampling, both loops give the same results and make the same calls.
4. In those scenes, a function that is marked with ``per_node`` gives the results of the unmarked one.
5. A ``policy`` with the same rule gives the same results, provided that it leaves a Pod on the node that it has preempted for.

The rules (scores/rules.py) score each node alone, compare nodes, keep state, or draw random numbers.
"""

import random
from contextlib import nullcontext
from copy import deepcopy

import numpy as np
import pytest

import kubesim
from kubesim._core.scheduler import score_inputs
from kubesim.scheduler import GpuDevices
from kubesim.scheduler.framework import score_function
from kubesim.scheduler.placement.placer import Placer
from tests.property.replay_scenes import draw_scene
from tests.property.scores.inputs import draw_nodes, draw_shapes, draw_size, job_row, node_object, pod_object
from tests.property.scores.rules import COMPARING, NAMES, PER_NODE, PlainNode, new_score, plain_choice, recording
from tests.property.seeded import for_seeds
from tests.property.two_loops import check_scene, play, step_through
from tests.studies.modes import general_loop

pytestmark = pytest.mark.filterwarnings("ignore:.*no duration")
WAYS = ("array loop", "array loop", "general loop", "fifo", "stepped", "cluster mode", "Cluster")
THEMES = ("plain", "priorities", "shares", "gangs", "queue", "progress", "choices", "fifo", "large")
SCENE_PODS_MAX = 300  # the general loop is slow for more


class Rule:
    """A drawn rule, for kubesim and for the plain loop. Each has its own state, and its own record of calls."""

    def __init__(self, rng):
        self.name = rng.choice(NAMES)
        self.is_marked = self.name in PER_NODE and rng.random() < 0.7
        self.calls = []
        self.plain_calls = []
        self.score = new_score(self.name, self.is_marked)
        self.plain_score = new_score(self.name)
        if not self.is_marked and rng.random() < 0.5:  # otherwise resources are first read in the middle of a run
            self.score = recording(self.score, self.calls)
            self.plain_score = recording(self.plain_score, self.plain_calls)

    def check_calls(self):
        for call, plain_call in zip(self.calls, self.plain_calls, strict=True):
            assert call == plain_call


# ---- claim 1 -------------------------------------------------------------------------------------------------------------------------


def plain_replay(rng, rule, nodes, shares_gpus, pods_end):
    """Draw jobs that fit when they arrive, one each second. Return their requests, their durations and their nodes."""
    shapes = draw_shapes(rng, shares_gpus)
    jobs = []
    for _ in range(rng.choice([10, 40, 40, 120])):
        now = len(jobs)
        for index, (_, duration, node) in enumerate(jobs):
            if index + duration < now:
                node.placements.pop(index, None)
        requests = rng.choice(shapes)
        node = plain_choice(rule.plain_score, requests, nodes, shares_gpus)
        if node is not None:
            node.place(now, requests)
            jobs.append((requests, rng.choice([2, 9, 60]) + 0.5 if pods_end else 1000, node))
    return jobs


def nodes_in_cluster(jobs, nodes, **options):
    with kubesim.Cluster(nodes, **options) as cluster:
        for index, (requests, _, _) in enumerate(jobs):
            cluster.apply(pod_object(f"p{index:03}", requests))
        return [pod["spec"].get("nodeName") for pod in cluster.run_for("500ms").list("Pod")]


def nodes_in_replay(way, jobs, nodes, **options):
    rows = [job_row(arrival, duration, requests) for arrival, (requests, duration, _) in enumerate(jobs)]
    if way == "stepped":
        stepped = kubesim.SteppedReplay(rows, nodes, **options)
        decision = stepped.reset()
        while decision is not None:
            decision = stepped.step(None)
        return stepped.results().pods["node"]
    options |= {"fifo": {"queue": "fifo"}, "cluster mode": {"mode": "cluster"}}.get(way, {})
    with general_loop() if way == "general loop" else nullcontext():
        results = kubesim.replay(rows, nodes, **options)
    assert way != "array loop" or results.scheduler_routes.loop == "array"
    return results.pods["node"]


def check_against_plain_loop(seed):
    rng = random.Random(seed)
    way = rng.choice(WAYS)
    rule = Rule(rng)
    nodes = draw_nodes(rng)[: 9 if "luster" in way else None]
    shares_gpus = rng.random() < 0.5
    if shares_gpus:  # a replay assigns single GPUs only if some Pod has a share
        nodes[0].allocatable = nodes[0].allocatable | {"gpu": 4000}
    objects = list(map(node_object, nodes))
    jobs = plain_replay(rng, rule, nodes, shares_gpus, pods_end=way != "Cluster")
    has_shares = any(requests["gpu"] % 1000 for requests, _, _ in jobs)
    if not jobs or (shares_gpus and not has_shares):
        return
    options = {"score": rule.score, "tie_break": "first"}
    if way == "Cluster":
        found = nodes_in_cluster(jobs, objects, scheduler_plugins=[GpuDevices] if shares_gpus else [], **options)
    else:
        found = nodes_in_replay(way, jobs, objects, **options)
    assert found == [node.name for _, _, node in jobs], (way, rule.name, rule.is_marked)
    rule.check_calls()


@pytest.mark.sampled(1 / 2)
@for_seeds(50)
def test_replays_and_clusters_choose_as_a_plain_loop(seed):
    check_against_plain_loop(seed)


# ---- claim 2 -------------------------------------------------------------------------------------------------------------------------


class EngineAndModel:
    """Takes each step in an engine, and on plain nodes. A removed node leaves its row to the next new one."""

    def __init__(self, rng):
        self.rng = rng
        self.rule = Rule(rng)
        self.shapes = draw_shapes(rng, shares_gpus=True)
        self.rows = draw_nodes(rng)  # None for a free row
        self.pods = {}
        self.names = (f"new-{number}" for number in range(10_000))
        self.engine = kubesim.SchedulingEngine(score=self.rule.score, tie_break="first", scheduler_plugins=[GpuDevices])
        for node in self.rows:
            self.engine.add_node(node_object(node))

    def expect(self, name, requests):
        node = plain_choice(self.rule.plain_score, requests, list(filter(None, self.rows)), shares_gpus=True)
        if node is None:
            return ""
        node.place(name, requests)
        return node.name

    def schedule(self):
        requests = self.rng.choice(self.shapes)
        pods = {name: pod_object(name, requests) for name in [next(self.names) for _ in range(self.rng.choice([1, 1, 4]))]}
        self.pods |= pods
        found = [result.node_name for result in self.engine.schedule_all(pods.values())]
        assert found == [self.expect(name, requests) for name in pods], (self.rule.name, self.rule.is_marked)

    def end_pod(self):
        node = self.rng.choice(self.rows)
        if node is not None and node.placements:
            name = self.rng.choice(list(node.placements))
            del node.placements[name]
            self.engine.remove_pod(self.pods[name])

    def add_node(self):
        node = PlainNode(next(self.names), draw_size(self.rng) | self.rng.choice([{}, {}, {"gpu": 8000}]))
        if None in self.rows:
            self.rows[self.rows.index(None)] = node
        else:
            self.rows.append(node)
        self.engine.add_node(node_object(node))

    def resize_node(self):
        node = self.rng.choice(self.rows)
        if node is not None:
            node.allocatable = draw_size(self.rng) | {"gpu": node.allocatable["gpu"]}
            self.engine.add_node(node_object(node))

    def remove_node(self):
        row = self.rng.randrange(1, len(self.rows))
        if self.rows[row] is not None and not self.rows[row].placements:
            self.engine.remove_node(self.rows[row].name)
            self.rows[row] = None

    def schedule_on_trial(self):
        rows = deepcopy(self.rows)
        with self.engine.trial():
            self.schedule()
        self.rows = rows

    def go_on_with_copy(self):
        self.engine = self.engine.copy()

    def check(self):
        """It must not call the function, which the plain loop would not."""
        self.engine.check()


STEP_WEIGHTS = {
    "schedule": 30, "end_pod": 12, "add_node": 4, "resize_node": 4, "remove_node": 3, "schedule_on_trial": 1, "go_on_with_copy": 0.3,
    "check": 0.3,
}  # fmt: skip


def check_engine(seed):
    rng = random.Random(seed)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Placer, "is_portable", rng.random() < 0.5)
        patch.setattr(score_inputs, "USES_C_INTERFACE", rng.random() < 0.7)
        both = EngineAndModel(rng)
        for step in rng.choices(list(STEP_WEIGHTS), list(STEP_WEIGHTS.values()), k=60):
            getattr(both, step)()
    both.rule.check_calls()


@for_seeds(20)
def test_an_engine_chooses_as_a_plain_loop_while_its_nodes_change(seed):
    check_engine(seed)


# ---- claims 3 to 5 -------------------------------------------------------------------------------------------------------------------


def small_scene(rng, theme):
    while True:
        seed = rng.randrange(2**32)
        scene = draw_scene(seed, theme)
        if scene.jobs.pod_count <= SCENE_PODS_MAX:
            return seed, scene


def with_score(scene, new):
    return scene._replace(options=scene.options | {"new_score": new})


def check_both_loops(seed):
    rng = random.Random(seed)
    theme = rng.choice(THEMES)
    name = rng.choice(NAMES)
    scene_seed, scene = small_scene(rng, theme)
    sizes_by_run = []

    def new_counted_score():
        score = new_score(name)
        sizes = []
        sizes_by_run.append(sizes)
        return lambda pod, nodes: sizes.append(len(nodes)) or score(pod, nodes)

    unmarked = check_scene(with_score(scene, new_counted_score), scene_seed, theme)
    array_sizes, general_sizes = sizes_by_run
    assert array_sizes == general_sizes, (theme, name)
    if name in PER_NODE:
        marked = with_score(scene, lambda: new_score(name, is_marked=True))
        with rng.choice([nullcontext, general_loop])():
            played = (step_through if theme == "choices" else play)(marked, scene_seed)
        assert played.results == unmarked.results, (theme, name)


@pytest.mark.sampled(1 / 2)
@for_seeds(25)
def test_both_loops_are_equal_with_and_without_the_mark(seed):
    check_both_loops(seed)


class DecisionArguments:
    """Shows the feasible nodes of a policy's decision as the arguments of a score."""

    def __init__(self, decision):
        self.rows = np.flatnonzero(decision.feasible)
        self.request = decision.request
        self.gpu_free = decision.gpu_free[self.rows].astype(float)
        for name in ("free", "used", "allocatable"):
            setattr(self, name, lambda resource, name=name: getattr(decision, name)(resource)[self.rows].astype(float))

    def __len__(self):
        return len(self.rows)


def as_policy(score):
    def policy(decision):
        arguments = DecisionArguments(decision)
        nominated = decision._player._scheduler.pause.pod.info.nominated_node
        is_nominated_feasible = nominated and decision.feasible[decision.node_names.index(nominated)]
        if is_nominated_feasible or len(arguments) == 1:
            return None
        return arguments.rows[np.argmax(score(arguments, arguments))]

    return policy


@for_seeds(6)
def test_a_policy_differs_only_for_a_pod_that_has_preempted(seed):
    rng = random.Random(seed)
    name = rng.choice([*PER_NODE, *COMPARING])
    _, scene = small_scene(rng, "priorities")
    options = {"tie_break": "first", "watch_latency": scene.options.get("watch_latency", "1ms")}
    by_score = kubesim.replay(scene.jobs, scene.nodes, score=new_score(name), **options)
    with general_loop():  # only its scheduler shows the nominations
        by_policy = kubesim.replay(scene.jobs, scene.nodes, policy=as_policy(new_score(name)), **options)
    assert list(by_score.pods) == list(by_policy.pods), name


# ---- planted bugs --------------------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("check", [check_against_plain_loop, check_engine, check_both_loops])
def test_a_cache_with_wrong_scores_is_noticed(check, monkeypatch):
    """Each marked rule compares nodes where no recording sees it, and no audit refuses it."""
    for name in PER_NODE:
        monkeypatch.setitem(
            PER_NODE, name, lambda pod, nodes: -abs(nodes.free("cpu") - np.fromiter(nodes.free("cpu").tolist(), float).mean())
        )
    monkeypatch.setattr(score_function.ScoreFunction, "check_mark", lambda *arguments: None)
    with pytest.raises(AssertionError):
        list(map(check, range(60)))
