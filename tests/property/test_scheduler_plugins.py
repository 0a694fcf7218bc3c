"""Every vectorised plugin equals its reference for one node, on random clusters, Pods and arguments.

- A filter gives each node the reference's verdict, on all nodes and on a subset. Each rejection has a reason.
- A score plugin gives each node the reference's score.
- Scores are normalized as upstream does it, and a node's total is their weighted sum.
- The compiled cycle gives the same totals, and the scheduler chooses the first node with the best.
- That still holds after the nodes lose their Pods, so no cached result is stale.

A *row* is a node's index in the scheduler's table. ``filter`` and ``score`` take many rows at once, in numpy. Their references
``filter_row`` and ``score_row`` take one, in plain Python.
"""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kubesim.scheduler.framework.contract import Normalization, Prepared, Skip
from kubesim.scheduler.framework.scored import normalized
from tests.property.scheduler.differences import PROFILE, assert_compiled_totals_equal_numpy, assert_same_choice, assert_same_on_each_node
from tests.property.scheduler.plain_cycle import plain_normalized, plain_totals
from tests.property.scheduler.plugin_scenes import draw_engine_and_pods
from tests.property.seeded import for_seeds


@pytest.mark.sampled(1 / 3)
@for_seeds(80)
def test_vectorised_plugins_equal_their_references(seed):
    check_cluster(seed)


@given(st.lists(st.integers(0, 300), min_size=1), st.sampled_from([Normalization.BY_MAX, Normalization.REVERSED]))
def test_normalization_is_upstreams(scores, normalization):
    found = normalized(np.array(scores, np.int64), normalization)
    assert found.tolist() == plain_normalized(scores, normalization)


def check_cluster(seed):
    engine, pods = draw_engine_and_pods(seed)
    framework = engine.frameworks[PROFILE]
    for pod in pods:
        # The single plugins come first, since a wrong total would not tell which of them is at fault.
        for plugin in framework.filter:
            check_filter(plugin, engine, pod)
        for plugin in framework.score:
            check_score(plugin, engine, pod)
        check_decision(framework, engine, pod)
    check_decisions_on_emptied_nodes(framework, engine, pods)


def check_filter(plugin, engine, pod):
    outcome = plugin.pre_filter(engine.parse(pod))
    if not isinstance(outcome, Prepared):  # PreFilter has decided for all nodes, so the filter never runs
        return
    expected = reference_results(plugin.filter_row, outcome.state, engine)
    for found in vectorised_results(plugin.filter, outcome.state, engine):
        assert_same_on_each_node(f"{plugin.name}'s verdict (0 passes)", found, expected, engine, pod, plugin)
    for verdict in expected.values():
        assert verdict == 0 or plugin.rejection(outcome.state, verdict).reasons


def check_score(plugin, engine, pod):
    rows = np.array(list(engine.table.node_rows()), np.int64)
    state = plugin.pre_score(engine.parse(pod), rows)
    if isinstance(state, Skip):
        return
    expected = reference_results(plugin.score_row, state, engine)
    for found in vectorised_results(plugin.score, state, engine):
        assert_same_on_each_node(f"{plugin.name}'s score", found, expected, engine, pod, plugin)


def check_decision(framework, engine, pod):
    parsed_pod = engine.parse(pod)
    totals = plain_totals(framework, parsed_pod, engine.table)
    explanation = engine.explain(pod)
    assert_same_on_each_node("the total score", explanation["totals"], totals, engine, pod)
    assert_compiled_totals_equal_numpy(engine, pod)

    first_best = max(totals, key=totals.get, default="")
    assert_same_choice(engine.loop_calls.decide(parsed_pod).node_name, first_best, engine, pod)
    assert_same_choice(next(iter(explanation["best"]), ""), first_best, engine, pod)

    # A Pod that names its node skips all others, which is right only if none of them is feasible.
    named_row = framework.pinned_row(parsed_pod)
    if named_row >= 0:
        assert list(totals) == [engine.table.names[named_row]]


def check_decisions_on_emptied_nodes(framework, engine, pods):
    """The results for ``pods`` are cached by now. A plugin whose scope leaves out the nodes' Pods keeps them."""
    for row in engine.table.node_rows():
        for bound_pod in engine.pods(engine.table.names[row]):
            engine.remove_pod(bound_pod)
    try:
        for pod in pods:
            check_decision(framework, engine, pod)
    except AssertionError as error:
        error.add_note("This was right until the nodes lost their Pods. Check the plugins' filter_scope and score_scope.")
        raise


def reference_results(reference, state, engine):
    """Return the result for each node, by its name."""
    return {engine.table.names[row]: reference(state, row) for row in engine.table.node_rows()}


def vectorised_results(method, state, engine):
    """Yield the result for each node twice: from one call for all rows, and from two calls for subsets."""
    all_at_once = method(state, None)
    assert all_at_once.dtype == np.int64

    # Each subset has gaps and runs backwards, to expose a plugin that takes a position in the subset for a row.
    backwards = np.arange(engine.table.row_count)[::-1]
    in_subsets = {}
    for rows in (backwards[0::2].copy(), backwards[1::2].copy()):
        results = method(state, rows)
        assert results.dtype == np.int64
        in_subsets.update(zip(rows, results, strict=True))

    for by_row in (all_at_once, in_subsets):
        yield {engine.table.names[row]: by_row[row] for row in engine.table.node_rows()}
