"""Which method computes the resource scores, for round amounts and for huge weights."""

from random import Random

from kubesim.scheduler import PluginConfig
from tests.property.scheduler.kernel_comparison import Comparison
from tests.scheduler.builders import node, pod
from tests.scheduler.random_clusters import GPU


def test_whole_gpus_and_round_requests_leave_no_doubt():
    strategy = {"type": "MostAllocated", "resources": [{"name": "cpu", "weight": 1}, {"name": GPU, "weight": 5}]}
    comparison = Comparison(Random(0), (PluginConfig("NodeResourcesFit", 1, {"scoringStrategy": strategy}),))
    for number in range(70):
        comparison.both("add_node", node(f"n{number}", "100", "1Ti", extra={GPU: "8"}))
    for gpus in "1248":
        comparison.assert_same_placement(pod("train", "10", "64Gi", extra={GPU: gpus}), 20)
    assert (comparison.scan.resources.method, comparison.scan.resources.doubt_count) == ("ESTIMATE_ANY", 0)


def test_single_millicores_on_whole_cores_leave_no_doubt():
    """Each second Pod brings its node to a whole percent: 961 and 959 millicores are 2 % of 96 cores."""
    strategy = {"type": "MostAllocated", "resources": [{"name": "cpu", "weight": 1}]}
    comparison = Comparison(Random(0), (PluginConfig("NodeResourcesFit", 1, {"scoringStrategy": strategy}),))
    for number in range(70):
        comparison.both("add_node", node(f"n{number}", "96", "1Ti"))
    for milli in (961, 959, 963, 957):
        comparison.assert_same_placement(pod("web", f"{milli}m", "1Gi"), 1)
    assert comparison.scan.resources.doubt_count == 0


def test_weights_that_overflow_an_int32_take_the_python_cycle():
    comparison = Comparison(Random(0), (PluginConfig("NodeResourcesFit", 2**31 - 1), PluginConfig("NodeResourcesBalancedAllocation")))
    for number in range(10):
        comparison.both("add_node", node(f"n{number}", str(4 + number % 3)))
    comparison.assert_same_placement(pod("web", "700m", "1Gi"), 12)
    assert sum(comparison.engine.routes().python.values()) == 12
