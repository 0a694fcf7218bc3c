"""A fresh node has what the nodes of its pool have in common."""

from kubesim.api.device_claims import SLICES
from kubesim.api.node_labels import HOSTNAME, ZONE
from kubesim.api.node_template import NodeTemplates
from kubesim.api.storage_driver import CSI_NODES

DEDICATED = {"key": "dedicated", "value": "db", "effect": "NoSchedule"}


def node(name, labels=None, taints=(), **amounts):
    status = {"allocatable": {"cpu": "4", "memory": "16Gi", **amounts}, "conditions": [{"type": "Ready", "status": "True"}]}
    metadata = {"name": name, "labels": {HOSTNAME: name, ZONE: "east", **(labels or {})}}
    return {"metadata": metadata, "spec": {"taints": list(taints)}, "status": status}


def template(nodes, zone="east", members=None, **others):
    objects = {"nodes": nodes, **others}
    return NodeTemplates(lambda resource: objects.get(resource, ())).of(nodes if members is None else members, zone)


def test_labels_and_taints_of_single_nodes_are_left_out():
    debugging = {"key": "debugging", "effect": "NoSchedule"}
    fresh = template([node("a", {"tier": "db", "pet": "yes"}, [DEDICATED, debugging]), node("b", {"tier": "db"}, [DEDICATED])]).named("new")
    assert fresh["metadata"]["labels"] == {HOSTNAME: "new", ZONE: "east", "tier": "db"}
    assert fresh["spec"]["taints"] == [DEDICATED]


def test_the_only_node_of_a_pool_passes_on_neither_its_identity_nor_its_state():
    starting = {"key": "node.cilium.io/agent-not-ready", "effect": "NoSchedule"}
    only = node("a", {"lvm.example.com/disk": "7f3a", "tier": "db"}, [starting])
    driver = {"name": "lvm", "nodeID": "a", "topologyKeys": ["lvm.example.com/disk"]}
    fresh = template([only], **{CSI_NODES: [{"metadata": {"name": "a"}, "spec": {"drivers": [driver]}}]}).named("new")
    assert fresh["metadata"]["labels"] == {HOSTNAME: "new", ZONE: "east", "tier": "db", "lvm.example.com/disk": "new"}
    assert fresh["spec"]["taints"] == []


def test_the_zone_labels_of_storage_drivers_follow_the_zone():
    key = "topology.ebs.csi.aws.com/zone"
    nodes = [node("a", {key: "east"}), node("b", {ZONE: "west", key: "west"})]
    assert [template(nodes, zone, nodes[:1]).node["metadata"]["labels"][key] for zone in ("west", "north")] == ["west", "north"]


def test_a_mixed_pool_gives_its_usual_size_with_devices_that_a_young_node_lacks():
    nodes = [node("a", cpu="64"), node("b", gpu="8"), node("c", gpu="0")]
    assert template(nodes).node["status"]["allocatable"] == {"cpu": "4", "memory": "16Gi", "gpu": "8"}


def test_companions_belong_to_the_new_node():
    spec = {"driver": "gpu", "nodeName": "a", "pool": {"name": "a", "generation": 2}, "devices": [{"name": "gpu-0"}]}
    stale = {**spec, "pool": {"name": "a", "generation": 1}}
    csi_node = {"metadata": {"name": "a"}, "spec": {"drivers": [{"name": "disks", "nodeID": "i-1", "allocatable": {"count": 3}}]}}
    made = template([node("a")], **{SLICES: [{"spec": stale}, {"spec": spec}], CSI_NODES: [csi_node]})
    assert [(resource, obj["spec"]) for resource, obj in made.companion_objects(made.named("new"))] == [
        (CSI_NODES, {"drivers": [{"name": "disks", "nodeID": "new", "allocatable": {"count": 3}}]}),
        (SLICES, {**spec, "nodeName": "new", "pool": {"name": "new", "generation": 0}}),
    ]
