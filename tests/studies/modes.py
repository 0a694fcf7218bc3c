"""Compare the results of the two modes of a replay, and of the two loops of direct mode."""

from collections import Counter
from contextlib import contextmanager

import pytest

from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim.studies import workload
from kubesim.studies.replay import start
from kubesim.studies.replay.arrays.coverage import Coverage
from kubesim.studies.replay.batch import nodes as queue_nodes


@contextmanager
def general_loop():
    """Keep the direct replays that start in this block off the array loop."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(start, "coverage", lambda config, trace, faults, decisions, spare: Coverage("a test", spare))
        patch.setattr(workload.Workload, "is_trace_plain", property(lambda _: False, lambda *_: None))  # a ``Setup`` then asks each time
        yield


@contextmanager
def plain_search():
    """Let the batch queues that are built in this block visit every node and every running job."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(queue_nodes, "TAKES_SHORTCUTS", False)
        yield


@contextmanager
def queue_shortcuts(indexed_nodes_min, work_allowance=queue_nodes.WORK_ALLOWANCE):
    """Let the batch queues of this block treat a few nodes as many. Yield a counter, which afterwards has the shortcuts that they took."""
    counts = Counter()
    built = []

    def build_resources(*arguments):
        built.append(NodeResources(*arguments))
        return built[-1]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(queue_nodes, "NodeResources", build_resources)
        patch.setattr(queue_nodes, "INDEXED_NODES_MIN", indexed_nodes_min)
        patch.setattr(queue_nodes, "WORK_ALLOWANCE", work_allowance)
        patch.setattr(queue_nodes, "GROUP_BITS", 3)
        yield counts
    for resources in built:
        counts.update(resources.shortcuts)


def assert_equal_results(direct, cluster):
    assert (direct.mode, cluster.mode) == ("direct", "cluster")
    assert_equal_tables(direct, cluster)


def assert_equal_tables(one, other):
    for name in ("pods", "jobs", "nodes", "series"):
        assert list(getattr(one, name)) == list(getattr(other, name)), name
    assert one.metrics == other.metrics
    assert one.warnings == other.warnings
