"""An extender that passes every node, and prefers none, changes no node that backfilling chooses."""

import pytest

import kubesim
from kubesim import BatchQueue

pytestmark = pytest.mark.slow

NODES = [{"name": f"n{number}", "cpu": cpu, "memory_gib": 8} for number, cpu in enumerate((4, 6, 4, 6, 6))]
# The arrival, duration, CPUs, Pods and priority. After a preemption, the reservation confines a gang to two equal nodes.
ROWS = [
    (0, 1, 2, 1, 0), (120, 500, 2, 6, 5), (250, 200, 2, 3, 1), (250, 500, 2, 6, 0), (320, 500, 2, 2, 0), (360, 500, 2, 1, 0),
    (430, 500, 2, 2, 0), (470, 10, 2, 1, 5), (530, 30, 3, 2, 0), (580, 10, 2, 2, 0), (580, 70, 2, 1, 5),
]  # fmt: skip
JOBS = [dict(zip(("arrival", "duration", "cpu", "instances", "priority"), row, strict=True), gang=row[3] > 1) for row in ROWS]


def pass_all_nodes(url, body, timeout_ns):
    if url.endswith("prioritize"):
        return [{"Host": name, "Score": 3} for name in body["NodeNames"]]
    return {"NodeNames": body["NodeNames"]}


@pytest.mark.parametrize("verbs", [{"filterVerb": "filter"}, {"prioritizeVerb": "prioritize", "weight": 1}], ids=["filter", "prioritize"])
@pytest.mark.parametrize("seed", [0, 19])
def test_a_confined_pod_draws_the_same_tie(verbs, seed):
    def nodes_of_pods(**options):
        return list(kubesim.replay(JOBS, NODES, queue=BatchQueue(backfill=True), seed=seed, **options).pods["node"])

    extender = {"urlPrefix": "http://127.0.0.1/extender", "nodeCacheCapable": True, **verbs}
    assert nodes_of_pods(scheduler_config={"extenders": [extender]}, extender_transport=pass_all_nodes) == nodes_of_pods()
