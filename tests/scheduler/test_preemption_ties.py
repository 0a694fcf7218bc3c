"""The seed decides between equally good nodes for a preemption, and every route draws the same node."""

from collections import Counter

import pytest

from kubesim import replay
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import builders

pytestmark = pytest.mark.slow


class PassAll(ScalarPlugin):
    """Keeps Pods from the compiled cycle."""

    name = "PassAll"

    def filter_node(self, pod, node):
        return None


@pytest.mark.parametrize("gang", [{}, {"instances": 2, "gang": True}], ids=["single", "gang"])
def test_the_seed_decides_a_tie_in_a_preemption(gang):
    """Only the nodes 1, 2 and 6 have victims. A random first node would favour the one after the gap."""
    jobs = [{"arrival": 0, "duration": 5000, "cpu": 8, "priority": 0, "node_selector": {"kind": "open"}}] * 3
    jobs += [{"arrival": 100, "duration": 600, "cpu": 8, "priority": 10, "node_selector": {"kind": "open"}, **gang}]
    nodes = [builders.node(f"node-{number}", cpu=8, labels={"kind": "open" if number in (1, 2, 6) else "closed"}) for number in range(1, 7)]

    def chosen(**options):
        return tuple(sorted(pod["node"] for pod in replay(jobs, nodes, **options).pods if pod["priority"] == 10))

    counts = Counter(chosen(seed=seed) for seed in range(150))
    assert len(counts) == 3
    assert min(counts.values()) > 30
    assert [chosen(seed=seed, mode="cluster") for seed in range(5)] == [chosen(seed=seed) for seed in range(5)]
    assert chosen(tie_break="first")[0] == "node-1"


@pytest.mark.parametrize("node_count", [10, 150])
def test_all_routes_draw_the_same_nodes(node_count):
    """Of 150 nodes, only 100 are searched, from a random one on."""
    jobs = [{"arrival": 0, "duration": 5000, "cpu": 8, "priority": 0}] * node_count
    jobs += [{"arrival": 100 + 10 * number, "duration": 600, "cpu": 8, "priority": 10} for number in range(8)]
    routes = [{}, {"mode": "cluster"}, {"scheduler_plugins": [PassAll]}]
    for seed in range(3):
        runs = (replay(jobs, node_count, seed, until="10m", **route) for route in routes)
        first, *others = ([pod["node"] for pod in results.pods if pod["priority"] == 10] for results in runs)
        assert others == [first, first]
        assert first != sorted(first)
