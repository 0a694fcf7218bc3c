"""A volume stays where it was made, and an answer that moves one of an unknown driver says so."""

import pytest

from kubesim import Cluster, whatif
from kubesim.snapshot.redaction import redact
from kubesim.testing import builders

pytestmark = pytest.mark.slow
ZONE, HOST, KEY = "topology.kubernetes.io/zone", "kubernetes.io/hostname", "kubesim.dev/topology-key"
EBS, UNKNOWN, LATE = "ebs.csi.aws.com", "disk.example.com", "WaitForFirstConsumer"
STORAGE = {"apiVersion": "storage.k8s.io/v1"}
DISK = {"accessModes": ["ReadWriteOnce"]}


def disks(provisioner, mode=LATE, annotations=None, **fields):
    metadata = {"name": "disks", "annotations": annotations or {}}
    return STORAGE | {"kind": "StorageClass", "metadata": metadata, "provisioner": provisioner, "volumeBindingMode": mode, **fields}


def allowing(*values, key=ZONE):
    return {"allowedTopologies": [{"matchLabelExpressions": [{"key": key, "values": list(values)}]}]}


def database(replicas=1, class_name="disks"):
    made = builders.deployment("db", replicas) | {"kind": "StatefulSet"}
    claim = DISK | {"storageClassName": class_name, "resources": {"requests": {"storage": "1Gi"}}}
    made["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    return made


def csi_node(driver, keys):
    entry = {"name": driver, "nodeID": "one", "topologyKeys": keys}
    return STORAGE | {"kind": "CSINode", "metadata": {"name": "node-1"}, "spec": {"drivers": [entry]}}


def old_volume(driver, key, value):
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]}}
    spec = DISK | {"capacity": {"storage": "1Mi"}, "storageClassName": "disks", "csi": {"driver": driver, "volumeHandle": "old"}}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "old"}, "spec": spec | {"nodeAffinity": affinity}}


def running(*objects, nodes=6, zones=3):
    cluster = Cluster(nodes=nodes, zones=zones)
    cluster.apply(*objects)
    cluster.run_until_converged()
    return cluster


def node_of_database(cluster):
    return cluster.get("Pod", "db-0")["spec"]["nodeName"]


def usable_nodes(cluster):
    return sorted(cluster.explain("db-0")["totals"])


@pytest.mark.parametrize("mode", [LATE, "Immediate"])
@pytest.mark.parametrize(
    ("provisioner", "fields", "others", "count"),
    [
        (EBS, {}, [], 2),
        ("kubernetes.io/gce-pd", {}, [], 2),
        ("pd.csi.storage.gke.io", {"parameters": {"replication-type": "regional-pd"}}, [], 4),
        ("disk.csi.azure.com", {"parameters": {"skuName": "Premium_LRS"}}, [], 2),
        ("disk.csi.azure.com", {"parameters": {"skuName": "Premium_ZRS"}}, [], 6),
        ("disk.csi.azure.com", {"parameters": {"skuName": "Premium_ZRS"}, **allowing("zone-1", "zone-3")}, [], 4),
        ("topolvm.io", {}, [], 1),
        ("topolvm.io", allowing("zone-2"), [], 1),
        ("cluster.local/local-path-provisioner", {}, [], 1),
        (UNKNOWN, {}, [], 6),
        (UNKNOWN, allowing("zone-1", "zone-2"), [], 2),
        (UNKNOWN, {}, [csi_node(UNKNOWN, [ZONE, HOST])], 1),
        (UNKNOWN, {}, [old_volume(UNKNOWN, ZONE, "zone-1"), csi_node(UNKNOWN, [ZONE, HOST])], 2),
        (UNKNOWN, {}, [old_volume(UNKNOWN, "disk.example.com/zone", "zone-1")], 2),
        (UNKNOWN, {}, [csi_node(UNKNOWN, ["disk.example.com/zone"])], 2),
        (UNKNOWN, {}, [old_volume(EBS, ZONE, "zone-1")], 6),
        (EBS, {}, [csi_node(EBS, [HOST])], 1),
        (EBS, {}, [csi_node(EBS, ["topology.ebs.csi.aws.com/zone"])], 2),
        (EBS, {"annotations": {KEY: ""}}, [], 6),
    ],
)
def test_so_many_of_six_nodes_in_three_zones_can_use_a_volume(provisioner, fields, others, count, mode):
    cluster = running(*others, disks(provisioner, mode, **fields), database())
    assert cluster.get("Pod", "db-0")["status"]["phase"] == "Running"
    assert len(usable_nodes(cluster)) == count


@pytest.mark.parametrize("key", [ZONE, "topology.ebs.csi.aws.com/zone"])
@pytest.mark.parametrize("provisioner", [EBS, "topolvm.io", UNKNOWN])
def test_each_volume_is_made_in_the_allowed_zone(provisioner, key):
    cluster = running(disks(provisioner, "Immediate", **allowing("zone-2", key=key)), database(4))
    assert [pod["metadata"]["labels"][ZONE] for pod in cluster.list("Pod")] == ["zone-2"] * 4


@pytest.mark.parametrize("provisioner", [EBS, "topolvm.io"])
def test_the_immediate_volumes_of_one_replica_stay_together_and_the_replicas_are_spread(provisioner):
    made = database(6)
    (data,) = made["spec"]["volumeClaimTemplates"]
    made["spec"]["volumeClaimTemplates"].append(data | {"metadata": {"name": "write-ahead-log"}})
    pods = running(disks(provisioner, "Immediate"), made).list("Pod")
    assert [pod["status"]["phase"] for pod in pods] == ["Running"] * 6
    assert sorted(pod["metadata"]["labels"][ZONE] for pod in pods) == sorted(["zone-1", "zone-2", "zone-3"] * 2)


def test_a_volume_is_made_in_an_allowed_zone_that_has_no_node_yet():
    cluster = running(disks(EBS, "Immediate", **allowing("east")), database())
    assert cluster.get("PersistentVolumeClaim", "data-db-0")["status"]["phase"] == "Bound"
    assert not usable_nodes(cluster)
    cluster.add_nodes([builders.node("late", labels={ZONE: "east"})])
    cluster.run_until_converged()
    assert node_of_database(cluster) == "late"


def test_a_cloud_disk_is_made_on_a_node_without_a_zone():
    cluster = Cluster(nodes=1)
    cluster.add_nodes([builders.node("full", cpu="1m", labels={ZONE: "east"}) | {"spec": {"unschedulable": True}}])
    cluster.apply(disks(EBS), database())
    cluster.run_until_converged()
    assert not cluster.waits()


QUESTIONS = {
    "drain": lambda *objects: whatif.drain(Cluster(nodes=3, zones=3), *objects),
    "outage": lambda *objects: whatif.outage(Cluster(nodes=3, zones=3), *objects),
    "preflight": whatif.preflight,
    "plan": lambda *objects: whatif.plan(
        running(*objects, nodes=3), pools=[{"name": "a", "allocatable": {"cpu": 8, "memory": "32Gi"}, "price": 1}], survive="zone"
    ),
}


@pytest.mark.parametrize("question", QUESTIONS)
def test_an_answer_names_the_class_whose_volumes_it_takes_to_move(question):
    ask = QUESTIONS[question]
    assert "StorageClass disks (disk.example.com) can move to any node in any zone" in ask(disks(UNKNOWN), database()).summary
    assert "can move" not in ask(disks(EBS), database()).summary
    assert "can move" not in ask(disks(UNKNOWN, annotations={KEY: ""}), database()).summary


def test_an_answer_that_moves_no_volume_assumes_nothing_of_it():
    cluster = running(disks(UNKNOWN), database(), nodes=2)
    [other] = {"node-1", "node-2"} - {node_of_database(cluster)}
    assert "can move" not in whatif.drain(cluster, other).summary
    assert "can move" in whatif.drain(cluster, node_of_database(cluster)).summary


@pytest.mark.parametrize("keys", [[], ["disk.example.com/rack"]])
def test_a_csi_node_settles_nothing_if_no_node_has_its_label(keys):
    cluster = running(csi_node(UNKNOWN, keys), disks(UNKNOWN), database(), nodes=2)
    assert ("can move" in whatif.drain(cluster, node_of_database(cluster)).summary) == bool(keys)


@pytest.mark.parametrize("mode", [LATE, "Immediate"])
def test_made_up_nodes_have_the_zones_that_a_class_allows(mode):
    answer = whatif.preflight(disks(EBS, mode, **allowing("us-east-1a", key="topology.ebs.csi.aws.com/zone")), database(2))
    assert [each.kind for each in answer.findings] == ["colocated"]  # and no Pod is pending


def test_a_fresh_node_without_a_pool_label_comes_up_in_the_next_zone():
    cluster = running(disks(EBS), database(), nodes=3)
    node = node_of_database(cluster)
    assert whatif.drain(cluster, node, rolling=1, surge_zone="next").pending
    in_same_zone = whatif.drain(cluster, node, rolling=1)
    assert not in_same_zone.pending
    assert "choice of zone for a fresh node" in in_same_zone.unchecked


def test_a_node_without_a_next_zone_is_named():
    answer = whatif.drain(Cluster(nodes=2, zones=1), "node-1", rolling=1, surge_zone="next")
    assert [each for each in answer.warnings if "no next zone" in each and "node-1" in each]


@pytest.mark.parametrize("is_static", [False, True])
def test_nodes_get_the_zone_label_by_which_a_driver_selects_them(is_static):
    key = "topology.ebs.csi.aws.com/zone"
    volume = old_volume(EBS, key, "zone-2")
    volume["spec"]["capacity"] = {"storage": "1Gi"}
    cluster = running(*([disks("kubernetes.io/no-provisioner"), volume] if is_static else [disks(EBS, **allowing("zone-2", key=key))]))
    cluster.add_nodes([builders.node("late", labels={ZONE: "zone-2"})])
    cluster.apply(database())
    cluster.run_until_converged()
    assert cluster.get("Pod", "db-0")["status"]["phase"] == "Running"
    assert usable_nodes(cluster) == ["late", "node-2", "node-5"]
    labels = cluster.get("Node", "late")["metadata"]["labels"]
    assert (labels[key], labels.get("topology.gke.io/zone")) == ("zone-2", None)


def test_a_real_machine_gets_no_label_of_a_driver_that_it_lacks():
    key = "topology.gke.io/zone"
    [node] = running(nodes=1, zones=1).list("Node")
    node["spec"]["providerID"] = "gce://project/zone-1/one"
    cluster = Cluster.from_snapshot([node])
    cluster.apply(disks("pd.csi.storage.gke.io", **allowing("zone-1", key=key)))
    cluster.run_until_converged()
    assert key not in cluster.get("Node", "node-1")["metadata"]["labels"]


def test_local_path_serves_a_claim_for_many_nodes_from_a_shared_file_system():
    shared = database()
    shared["spec"]["volumeClaimTemplates"][0]["spec"]["accessModes"] = ["ReadWriteMany"]
    assert len(usable_nodes(running(disks("rancher.io/local-path"), shared))) == 6


def test_an_answer_that_moves_a_cloud_disk_among_nodes_without_zones_assumes_one_zone():
    summary = whatif.drain(Cluster(nodes=2), disks(EBS), database()).summary
    assert "all nodes are in one zone, which a volume of the StorageClass disks (ebs.csi.aws.com) cannot leave" in summary
    assert "can move" not in summary


@pytest.mark.parametrize("class_kinds", [[], ["StorageClass"]])
@pytest.mark.parametrize(("provisioner", "count"), [(EBS, 2), ("topolvm.io", 1), (UNKNOWN, 6)])
def test_a_volume_that_a_dump_lacks_stays_where_its_driver_keeps_it(provisioner, count, class_kinds):
    real = running(disks(provisioner), database())
    kinds = ["Node", "Pod", "StatefulSet", "PersistentVolumeClaim", *class_kinds]
    cluster = Cluster.from_snapshot([each for kind in kinds for each in real.list(kind)])
    assert usable_nodes(cluster) == usable_nodes(real)
    assert len(usable_nodes(cluster)) == count
    assert bool(whatif.drain(cluster, *usable_nodes(cluster)[:2]).pending) == (count < 6)


@pytest.mark.parametrize(("value", "kept", "count"), [("Premium_ZRS", "Premium_ZRS", 6), ("Premium_LRS", "", 2)])
def test_a_snapshot_keeps_only_the_parameter_that_lets_a_disk_span_zones(value, kept, count):
    storage_class = disks("disk.csi.azure.com", parameters={"skuName": value, "resourceGroup": "secret_zrs"})
    redact(storage_class)
    assert storage_class["parameters"] == {"skuName": kept, "resourceGroup": ""}
    assert len(usable_nodes(running(storage_class, database()))) == count


def test_local_path_ties_a_volume_to_the_label_that_its_class_names():
    cluster = running(disks("rancher.io/local-path", parameters={"nodeAffinityKey": ZONE}), database())
    assert len(usable_nodes(cluster)) == 2


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
@pytest.mark.parametrize("is_static", [False, True])
def test_an_autoscaler_launches_a_node_in_the_zone_that_a_driver_label_names(autoscaler, is_static):
    key = "topology.ebs.csi.aws.com/zone"
    volume = old_volume(EBS, key, "b")
    volume["spec"]["capacity"] = {"storage": "1Gi"}
    pool = {"name": "small", "price": 1, "zones": ["a", "b", "c"], "allocatable": {"cpu": 4, "memory": "8Gi"}}
    cluster = Cluster(autoscaler=autoscaler, pools=[pool])
    cluster.apply(*([disks("kubernetes.io/no-provisioner"), volume] if is_static else [disks(EBS, **allowing("b", key=key))]), database())
    cluster.run_for("10m")
    assert cluster.get("Pod", "db-0")["status"]["phase"] == "Running"
    assert [node["metadata"]["labels"][ZONE] for node in cluster.list("Node")] == ["b"]


@pytest.mark.parametrize(
    ("storage_class", "access_mode", "volume_mode", "is_served"),
    [
        (disks(EBS), "ReadWriteMany", "Filesystem", False),
        (disks(EBS, "Immediate"), "ReadWriteMany", "Filesystem", False),
        (disks(EBS), "ReadWriteMany", "Block", True),
        (disks(EBS), "ReadWriteOncePod", "Filesystem", True),
        (disks(EBS, annotations={KEY: ""}), "ReadWriteMany", "Filesystem", True),
        (disks("pd.csi.storage.gke.io"), "ReadWriteMany", "Filesystem", False),
        (disks("pd.csi.storage.gke.io"), "ReadOnlyMany", "Filesystem", True),
        (disks("disk.csi.azure.com"), "ReadOnlyMany", "Filesystem", False),
        (disks("topolvm.io"), "ReadWriteMany", "Block", False),
        (disks("rancher.io/local-path"), "ReadWriteMany", "Filesystem", True),
        (disks("efs.csi.aws.com"), "ReadWriteMany", "Filesystem", True),
    ],
)
def test_a_disk_driver_refuses_the_access_modes_that_it_lacks(storage_class, access_mode, volume_mode, is_served):
    spec = {"storageClassName": "disks", "accessModes": [access_mode], "volumeMode": volume_mode}
    spec["resources"] = {"requests": {"storage": "1Gi"}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared"}, "spec": spec}
    cluster = Cluster(nodes=2)
    cluster.apply(storage_class, claim, builders.pod("web", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "shared"}}]))
    cluster.run_for("5m")
    assert cluster.get("Pod", "web")["status"]["phase"] == ("Running" if is_served else "Pending")
    assert any(f"does not support the access mode {access_mode}" in each.waits_for for each in cluster.waits()) != is_served
