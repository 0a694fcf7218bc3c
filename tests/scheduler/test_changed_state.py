"""What the scheduler has derived from a node or a Pod ends when that object changes."""

from kubesim import Cluster, SchedulingEngine
from kubesim.testing import builders

ZONE = "topology.kubernetes.io/zone"


def node(name, **spec):
    return {"metadata": {"name": name}, "spec": spec, "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "10"}}}


def test_a_new_node_does_not_inherit_the_cordon_of_a_removed_one():
    engine = SchedulingEngine()
    engine.add_node(node("old", unschedulable=True))
    engine.remove_node("old")
    engine.add_node(node("new"))
    assert engine.schedule(builders.pod()).node_name == "new"


def test_a_pod_that_begins_to_terminate_no_longer_counts_for_topology_spread():
    cluster = Cluster([builders.node("open", labels={ZONE: "east"}), builders.node("tiny", labels={ZONE: "west"}, cpu="50m")])
    spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "web"}}}
    first, second = (builders.pod(name, labels={"app": "web"}, topologySpreadConstraints=[spread]) for name in ("first", "second"))
    first["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "20s"}
    cluster.apply(first)
    cluster.run_for("10s").delete("Pod", "first")
    cluster.run_for("1s").apply(second)
    assert cluster.run_for("1s").get("Pod", "second")["spec"].get("nodeName") == "open"
    assert "deletionTimestamp" in cluster.get("Pod", "first")["metadata"]
