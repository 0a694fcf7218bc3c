"""Direct mode against cluster mode: equal tables and metrics, Pod by Pod."""

from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim.scheduler import ScalarPlugin
from tests.studies.modes import assert_equal_results


class Crowded(ScalarPlugin):
    name, weight = "Crowded", 3

    def filter_node(self, pod, node):
        return "node(s) had three Pods" if len(node.pods) >= 3 and pod["spec"]["priority"] < 100 else None

    def score_node(self, pod, node):
        return 10 * min(len(node.pods), 10)


# Times that are equal, a watch latency apart or closer, and at the ends of back-offs and the queue's flushes.
times = st.one_of(
    st.integers(0, 12),
    st.sampled_from([0.001, 0.002, 0.003, 0.0004, 0.0015, 0.988, 0.989, 1.001, 1.002, 1.0025, 329.988, 329.989, 400]),
    st.integers(0, 5_000_000).map(lambda micros: micros / 1e6),
)
pods = st.fixed_dictionaries({
    "arrival": times,
    "duration": st.one_of(times, times, times, times, st.none()),
    "cpu": st.sampled_from([0, 0.5, 1, 1, 2, 3, 4, 64]),
    "memory_gib": st.sampled_from([0, 1, 1, 6]),
    "gpu": st.sampled_from([0, 0, 0, 0, 0, 0.3, 0.6, 1, 2]),
    "priority": st.sampled_from([0, 0, 0, 100, 1000]),
    "node_selector": st.sampled_from(["", "", "", "", "size=big", "size=none"]),
    "instances": st.sampled_from([1, 1, 1, 2, 3, 6]),
    "gang": st.booleans(),
    "time_limit": st.sampled_from([None, None, None, 1.5, 2]),
})  # fmt: skip
NODES = [
    {"name": "small", "count": 2, "cpu": 4, "memory_gib": 8},
    {"name": "big", "cpu": 8, "memory_gib": 8, "gpu": 2, "labels": "size=big"},
]
options = st.fixed_dictionaries({
    "tie_break": st.sampled_from(["first", "seeded"]),
    "seed": st.integers(0, 3),
    "scheduler_plugins": st.sampled_from([[], [], [Crowded]]),
    "backlog": st.sampled_from(["screened", "screened", "upstream"]),
    "until": st.sampled_from([None, None, "1003ms", "500s"]),
})  # fmt: skip


@settings(max_examples=30, deadline=None)
@given(st.lists(pods, min_size=8, max_size=30), st.sets(st.sampled_from(["gpu", "priority", "node_selector", "instances"])), options)
def test_both_modes_give_the_same_results(rows, dropped, options):
    rows = [{key: value for key, value in row.items() if key not in dropped} for row in rows]
    assert_equal_results(*(kubesim.replay(rows, NODES, mode=mode, **options) for mode in ("direct", "cluster")))
