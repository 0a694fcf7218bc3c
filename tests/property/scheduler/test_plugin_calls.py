"""A plugin may count its calls or draw random numbers. So it gets the same calls, in the same order, as from the plain reference."""

import warnings
from random import Random

import numpy as np
import orjson
import pytest

from kubesim import SchedulingEngine
from kubesim.api.resources import pod_requests
from kubesim.scheduler import UNSCHEDULABLE, Normalization, Plugin, Rejection, ScalarPlugin, Scope
from tests.property.scheduler import plain_plugins
from tests.property.seeded import for_seeds
from tests.scheduler.builders import node, pod

POD_READERS = (
    lambda pod: 0,
    lambda pod: pod["metadata"]["name"][-1],
    lambda pod: pod["metadata"].get("labels", {}).get("team"),
    lambda pod: "team" in pod["metadata"]["labels"],
    lambda pod: pod["spec"]["containers"][-1]["resources"]["requests"]["cpu"],
    lambda pod: len(pod["spec"]["containers"][:1]),
    lambda pod: dict(pod_requests(pod["spec"])),
    lambda pod: orjson.dumps(pod["spec"]),  # it fails on a view
    lambda pod: len(orjson.dumps(pod["metadata"])),
)
NODE_READERS = (
    lambda node: node.labels.get("tier"),
    lambda node: (node.free("cpu"), node.allocatable("memory")),
    lambda node: (node.free("pods"), node.allocatable("pods"), len(node.pods)),
    lambda node: (node.free("gpu"), node.allocatable("example.com/absent")),
)


def settings(rng):
    scopes = {f"{point}_scope": rng.choice(list(Scope)) for point in ("filter", "score")}
    return scopes | {
        "weight": 50,
        "normalization": rng.choice(list(Normalization)),
        "normalize": lambda self, state, scores: scores // 2,
        "score_reads_feasible": scopes["score_scope"] is Scope.CLUSTER and rng.random() < 0.5,
    }


def stateful(rng):
    """Return a function from a call's inputs to a number below 1. It may draw that, which makes any cached result wrong."""
    draw = Random(rng.random()).random
    return (lambda inputs: draw()) if rng.random() < 0.5 else (lambda inputs: Random(repr(inputs)).random())


def scalar_plugin(rng, log):
    read_pod, read_node, number = rng.choice(POD_READERS), rng.choice(NODE_READERS), stateful(rng)
    needs_tier, kind = rng.random() < 0.3, rng.choice([int, float, np.float32])

    def call(point, pod, node):
        log.append((point, node.name))
        inputs = (read_pod(pod), read_node(node))
        log.append(inputs)
        return number(inputs)

    def filter_node(self, pod, node):
        if needs_tier and "tier" not in node.labels:
            return Rejection(UNSCHEDULABLE, ("no tier",))
        return "unlucky" if call("filter", pod, node) < 0.3 else None

    def score_node(self, pod, node):
        tier = int(node.labels["tier"]) if needs_tier else 0
        return kind(tier + 90 * call("score", pod, node))

    def reserve(self, pod, row):
        log.append(("reserve", pod.key, row))

    methods = {each.__name__: each for each in (filter_node, score_node, reserve) if rng.random() < 0.8}
    return type("Scalar", (ScalarPlugin,), {"name": "Scalar", **settings(rng), **methods})


def numpy_plugin(rng, log):
    number, dtype = stateful(rng), rng.choice([np.int64, np.float64])

    def prepare(self, pod, rows=None):
        log.append(("pre_score", pod.key, rows.tolist()))
        return pod.labels.get("team")

    def call(plugin, point, state, rows):
        log.append((point, state, None if rows is None else rows.tolist()))
        return np.array([number((state, count)) for count in plugin.table.take(plugin.table.pod_count_N, rows).tolist()])

    methods = {
        "extends": frozenset(rng.choice([("filter",), ("preScore", "score"), ("filter", "preScore", "score")])),
        "signature": lambda self, pod: pod.labels.get("team"),
        "pre_score": prepare,
        "filter": lambda self, state, rows: call(self, "filter", state, rows) < 0.2,
        "score": lambda self, state, rows: (100 * call(self, "score", state, rows)).astype(dtype),
        "rejection": lambda self, state, code: Rejection(UNSCHEDULABLE, ("refused",)),
    }
    return type("Numpy", (Plugin,), {"name": "Numpy", **settings(rng), **methods})


def random_node(rng, number):
    return node(f"n{number}", cpu=rng.choice("124"), labels={"tier": str(rng.randrange(10))} if rng.random() < 0.8 else {})


def play(seed):
    """Return the calls, decisions, exceptions and warnings of a random history."""
    rng, log = Random(seed), []
    plugins = [make(rng, log) for make in rng.choice([[scalar_plugin], [numpy_plugin], [scalar_plugin, numpy_plugin]])]
    engine = SchedulingEngine(seed=seed, scheduler_plugins=plugins)
    node_count = rng.choice([1, 4, 20])
    for number in range(node_count):
        engine.add_node(random_node(rng, number))
    for number in range(15):
        labels = {"app": "web"} | ({"team": rng.choice("ab")} if rng.random() < 0.7 else {})
        try:
            decision = engine.schedule(pod(f"p{number}", rng.choice(["100m", "1", "3", "9"]), labels=labels))
            log.append((decision.node_name, decision.message))
        except KeyError as error:  # a score without the filter that it relies on
            log.append(repr(error))
        if rng.random() < 0.2:
            engine.add_node(random_node(rng, rng.randrange(node_count + 2)))
        elif rng.random() < 0.1 and engine.nodes():
            engine.remove_node(rng.choice(engine.nodes())["metadata"]["name"])
    return [*log, engine.profile_set.plugin_warnings()]


def both_logs(seed):
    with warnings.catch_warnings(action="ignore"):
        found = play(seed)
        with plain_plugins.plain_plugin_calls():
            return found, play(seed)


@for_seeds(20)
def test_a_plugin_gets_the_calls_of_the_plain_reference(seed):
    found, expected = both_logs(seed)
    assert found == expected


@pytest.mark.slow
@for_seeds(40)
def test_the_same_holds_for_more_seeds(seed):
    found, expected = both_logs(seed)
    assert found == expected


@pytest.mark.slow
def test_calls_in_another_order_are_noticed(monkeypatch):
    codes = plain_plugins.NodeCalls.codes
    monkeypatch.setattr(plain_plugins.NodeCalls, "codes", lambda *arguments: codes(*arguments[:-1], arguments[-1][::-1])[::-1])
    assert any(found != expected for found, expected in map(both_logs, range(10)))
