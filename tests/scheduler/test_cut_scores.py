"""A plugin's floats are cut to integers. That gives a warning if it erases their order, and an error if it would reverse it."""

import sys
import warnings

import pytest

from kubesim import SchedulingEngine
from kubesim.errors import PluginError
from kubesim.scheduler import Normalization, ScalarPlugin
from kubesim.testing import builders


def schedule(score_of_cores, node_count):
    """Return the node of one Pod among nodes of 1 core and up, and the warnings. The highest raw score wins."""

    class Own(ScalarPlugin):
        name = "Own"
        weight = 100
        normalization = Normalization.CUSTOM

        def score_node(self, pod, node):
            return score_of_cores(node.allocatable("cpu") // 1000)

        def normalize(self, state, scores):
            return 100 * (scores == scores.max())

    engine = SchedulingEngine(scheduler_plugins=[Own])
    for cores in range(1, node_count + 1):
        engine.add_node(builders.node(f"n{cores}", cpu=str(cores), memory="1Gi", pods="9"))
    return engine.schedule(builders.pod("web")).node_name, engine.plugin_warnings()


def test_small_floats_get_a_warning_that_advises_a_score_function():
    with pytest.warns(RuntimeWarning, match="Own scores mostly between .* the option `score`"):
        _, found = schedule(lambda cores: -cores / 30, node_count=100)
    assert len(found) == 1


def test_a_short_run_has_that_warning_in_its_results():
    _, found = schedule(lambda cores: -cores / 7, node_count=20)
    assert "cut to whole numbers before they are normalized" in found[0]


@pytest.mark.parametrize("score", [lambda cores: 1e6 * cores / 30, lambda cores: float(cores // 100 * 3), lambda cores: cores / 1.5])
def test_floats_that_keep_their_order_get_none(score):
    with warnings.catch_warnings(action="error"):
        assert schedule(score, node_count=100)[1] == []


@pytest.mark.parametrize("large", [2.0**63, 1e300, 2**63])
def test_a_score_that_int64_lacks_is_an_error(large):
    with pytest.raises(PluginError, match=r"2\*\*63 or more"):
        schedule(lambda cores: large if cores == 2 else type(large)(5), node_count=3)


def test_the_largest_integer_wins_and_a_huge_negative_float_loses():
    assert schedule(lambda cores: sys.maxsize if cores == 2 else 0, node_count=3)[0] == "n2"
    assert schedule(lambda cores: 50.0 if cores == 2 else -1e300, node_count=3)[0] == "n2"
