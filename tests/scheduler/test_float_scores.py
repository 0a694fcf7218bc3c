"""A plugin's floats are never rounded: not as raw scores, not by a normalization, and not beside an extender."""

import sys
from itertools import permutations

import numpy as np
import pytest

from kubesim import SchedulingEngine
from kubesim.errors import PluginError
from kubesim.scheduler import Normalization, Plugin, ScalarPlugin, Scope
from tests.scheduler.builders import node, pod

ONLY_OWN_SCORE = {"profiles": [{"plugins": {"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "Own"}]}}}]}


def engine_of(scores, config=ONLY_OWN_SCORE, transport=None, base=ScalarPlugin, **members):
    """Return an engine whose node number n has n + 1 cores, and the raw score ``scores[n]``."""
    if base is ScalarPlugin:
        members["score_node"] = lambda self, pod, node: scores[int(node.name)]
    else:
        members["score"] = lambda self, state, rows: np.array(scores)[self.table.index(rows)]
    plugin = type("Own", (base,), {"name": "Own", **members})
    engine = SchedulingEngine(config, scheduler_plugins=[plugin], tie_break="first", extender_transport=transport)
    for number in range(len(scores)):
        engine.add_node(node(str(number), cpu=str(number + 1)))
    return engine


@pytest.mark.parametrize("base", [ScalarPlugin, Plugin])
@pytest.mark.parametrize("scope", Scope)
@pytest.mark.parametrize("normalization", [Normalization.NONE, Normalization.BY_MAX, Normalization.REVERSED])
def test_the_best_float_wins_whatever_the_infeasible_nodes_have(base, scope, normalization):
    rng = np.random.default_rng(0)
    for count, scale in ((5, 1e-3), (70, 1.0), (5, 90.0)):
        feasible = (scale * rng.uniform(0.999, 1, count)).tolist()
        too_small = rng.choice([np.nan, np.inf, -np.inf, 1e308, -5.0, 100.0], 2).tolist()
        engine = engine_of(too_small + feasible, base=base, score_scope=scope, normalization=normalization)
        best = np.argmin(feasible) if normalization is Normalization.REVERSED else np.argmax(feasible)
        assert engine.explanation(pod("a", "3")).best() == [str(best + 2)]
        assert engine.schedule(pod("a", "3")).node_name == str(best + 2)
        engine.check()
        assert engine.profile_set.plugin_warnings() == []


@pytest.mark.parametrize(("scores", "expected"), [([1, 3], 33), ([1.0, 3.0], 1 / 3 * 100), ([1, 3.0], 1 / 3 * 100)])
def test_only_integers_are_normalized_in_integers(scores, expected):
    _, points = engine_of(scores, normalization=Normalization.BY_MAX).explanation(pod("a", "1m")).node("0")
    assert points == {"Own": expected}


def test_normalize_gets_floats_and_may_return_them():
    engine = engine_of([-2.48, -2.31, -2.4], normalize=lambda self, state, scores: scores - scores.min())
    assert engine.schedule(pod("a", "1m")).node_name == "1"


def test_a_fraction_decides_beside_an_extender():
    extender = {"urlPrefix": "http://extender.invalid", "prioritizeVerb": "rank", "weight": 1, "nodeCacheCapable": True}
    ranks = [{"Host": "1", "Score": 1}, {"Host": "2", "Score": 1}]
    engine = engine_of([0.9, 0.2, 0.3], ONLY_OWN_SCORE | {"extenders": [extender]}, lambda url, body, timeout_ns: ranks)
    assert engine.schedule(pod("a", "1m")).node_name == "2"


@pytest.mark.parametrize("scope", [Scope.ROW, Scope.CLUSTER])
def test_a_float_may_miss_its_range_only_by_a_rounding_error(scope):
    assert engine_of([-1e-14, 100 + 1e-14], score_scope=scope).schedule(pod("a", "1m")).node_name == "1"
    assert engine_of([-2e-14, -1e-14], score_scope=scope, normalization=Normalization.BY_MAX).schedule(pod("a", "1m")).node_name == "1"
    for wrong in (100.5, -0.5):
        with pytest.raises(PluginError, match=f"{wrong} for a feasible node"):
            engine_of([1, wrong], score_scope=scope).schedule(pod("a", "1m"))


@pytest.mark.parametrize("large", [sys.maxsize, 2**63, 1e300])
def test_a_huge_score_wins(large):
    engine = engine_of([5, large, 7], normalize=lambda self, state, scores: 100 * (scores == scores.max()))
    assert engine.schedule(pod("a", "1m")).node_name == "1"


def test_nan_on_the_only_feasible_node_does_not_reject_it():
    assert engine_of([1.0, np.nan]).schedule(pod("a", "2")).node_name == "1"


@pytest.mark.parametrize("scope", Scope)
@pytest.mark.parametrize("order", list(permutations(["ints", "floats", "mixed"])))
def test_the_normalization_of_a_pod_does_not_depend_on_earlier_pods(scope, order):
    # Node 0 is too small. Nodes 1 and 2 tie if the scores are rounded down, and otherwise node 2 wins.
    scores = {"ints": [0.5, 1001, 1000, 3000], "floats": [0, 1001.0, 1000.0, 3000.0], "mixed": [0, 1001, 1000, 3000.0]}

    class Own(ScalarPlugin):
        name = "Own"
        score_scope = scope
        normalization = Normalization.REVERSED

        def score_node(self, pod, node):
            return scores[pod["metadata"]["name"]][int(node.name)]

    engine = SchedulingEngine(ONLY_OWN_SCORE, scheduler_plugins=[Own], tie_break="first")
    for number in range(4):
        engine.add_node(node(str(number), cpu="100" if number else "1"))
    placed = {name: engine.schedule(pod(name, "2")).node_name for name in order}
    assert placed == {"ints": "1", "floats": "2", "mixed": "2"}
    engine.check()
