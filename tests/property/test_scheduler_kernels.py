"""On up to several hundred nodes, the compiled filters and scores equal the numpy plugins.

- Each node gets the same score, also on, just above and just below the rounding boundaries of both resource scores.
- Each Pod goes to the same node, ties included, alone or in a run of identical Pods.
- That holds for any topology and Pod counts, and after a node has changed.
- It holds for the vector kernels and for the portable ones.

The *kernels* are the loops over all nodes in C. They choose among several methods by their input, so each property also asserts that its
examples have reached all of those.
"""

import pytest
from hypothesis import example

from kubesim.scheduler.placement.placer import Placer
from kubesim.scheduler.state import DomainCache
from tests.property.scheduler.kernel_scenes import TOPOLOGY_KEYS, rounding_scene, topology_scene
from tests.property.seeded import for_seeds, repeats_one_seed

# The kernels estimate the resource scores in float32, for two, three or any number of resources. They recompute an estimate that is too
# near a rounding boundary. Some inputs allow no estimate, and take the exact method throughout.
SCORE_METHODS = {
    "ESTIMATE_PAIR",
    "ESTIMATE_PAIR, recomputed",
    "ESTIMATE_TRIPLE",
    "ESTIMATE_TRIPLE, recomputed",
    "ESTIMATE_ANY",
    "ESTIMATE_ANY, recomputed",
    "EXACT",
}
# Nodes that score alike form a group with one score. Once the groups are too many, each node gets its own.
SCORE_LAYOUTS = {"by group", "by group, then by node", "by node"}
# A topology key with few values, such as the zone, has a set of nodes for each. With many, it has one for each bit of a value's number.
TOPOLOGY_LAYOUTS = {"a set for each value", "a set for each bit"}


@pytest.fixture(autouse=True, params=["vector", "portable"])
def instruction_set(request, monkeypatch):
    """Run each test with this processor's vector instructions, and with the fallback for processors without them."""
    monkeypatch.setattr(Placer, "is_portable", request.param == "portable")


@pytest.mark.sampled(1 / 3)
def test_resource_scores_are_exact_on_both_sides_of_a_rounding_boundary():
    reached = set()

    @for_seeds(70)
    def check(seed):
        comparison, batches = rounding_scene(seed)
        for template, count in batches:
            recomputed_before = comparison.scan.resources.doubt_count
            comparison.assert_same_placement(template, count)
            reached.add(score_method(comparison.scan.resources, recomputed_before))
        # A Pod that fell back to the Python cycle would have compared numpy with itself.
        assert not comparison.engine.routes().python

    check()
    assert reached == SCORE_METHODS or repeats_one_seed()


@pytest.mark.sampled(1 / 3)
def test_affinity_spread_taints_and_images_score_as_in_numpy():
    reached = set()

    @for_seeds(25)
    @example(seed=4)
    @example(seed=170)  # "by node" is rare, so these two make sure of every layout
    def check(seed):
        comparison, batches = topology_scene(seed)
        for template, count in batches:
            comparison.assert_same_placement(template, count)
            reached.add(score_layout(comparison.scan.parts))
        for key in TOPOLOGY_KEYS:
            reached.add(topology_layout(comparison.engine, key))

    check()
    assert reached >= SCORE_LAYOUTS | TOPOLOGY_LAYOUTS or repeats_one_seed()


def score_method(resources, recomputed_before):
    """Return which of ``SCORE_METHODS`` the last batch took."""
    has_recomputed = resources.doubt_count > recomputed_before
    return f"{resources.method}, recomputed" if has_recomputed else resources.method


def score_layout(groups):
    """Return which of ``SCORE_LAYOUTS`` the last Pod took, or None if all nodes scored alike."""
    if groups.count > 1:
        return "by group, then by node" if groups.is_per_row else "by group"
    return "by node" if groups.is_per_row else None


def topology_layout(engine, key):
    domains = DomainCache(engine.table).build(key)
    return "a set for each value" if domains.has_sets else "a set for each bit"
