"""What real installations and exports contain: definitions, webhooks, large objects, Nodes, any order."""

import pytest

from kubesim import ApiError, Cluster, ManifestError
from kubesim.testing import builders
from tests.cluster.specimens import behaving, definition, kite, named, operator, phases, webhook, workload


@pytest.mark.parametrize("control_planes", [1, 3])
def test_the_order_of_an_installation_does_not_matter(control_planes):
    cluster = Cluster(nodes=0, control_planes=control_planes)
    objects = [kite("v2", size=1), *reversed(operator()), builders.pod(namespace="shop", serviceAccountName="robot")]
    objects += [named("v1", "ServiceAccount", "robot", "shop"), builders.namespace("shop"), builders.node(), definition()]
    assert [obj["kind"] for obj in cluster.apply(*objects)] == [obj["kind"] for obj in objects]
    cluster.apply(builders.deployment("later"))
    assert phases(cluster.run_until_converged()) == {"Running": 3}
    assert [warning.source for warning in cluster.warnings] == ["Service default/hook"]


def test_a_webhook_without_a_backend_still_fails():
    cluster = Cluster(nodes=0)
    cluster.apply(builders.service("hook", port=443), webhook("Validating"))
    with pytest.raises(ManifestError, match="failed calling webhook"):
        cluster.apply(builders.pod())


def test_a_custom_resource_is_checked_against_the_definition_that_comes_with_it():
    cluster = Cluster(nodes=0)
    with pytest.raises(ManifestError, match="spec.size"):
        cluster.apply(definition(), kite(size="big"))
    assert cluster.list("crd") == []
    cluster.apply(definition(), kite(size=1))
    cluster.apply(kite(tail="long"), definition(tail={"type": "string"}))
    assert cluster.get("Kite", "red")["spec"] == {"tail": "long"}


def test_a_bad_update_of_a_custom_resource_is_refused_before_any_write_beside_its_unchanged_definition():
    cluster = Cluster(nodes=0)
    cluster.apply(definition(), kite(size=1))
    with pytest.raises(ManifestError, match="spec.size"):
        cluster.apply(builders.namespace("shop"), definition(), kite(size="big"))
    assert "shop" not in [each["metadata"]["name"] for each in cluster.list("Namespace")]


def test_an_object_too_large_for_the_annotation_is_merged_all_the_same():
    cluster = Cluster(nodes=0)
    for data in ({"a": "x" * 300_000}, {"b": "1"}, {"c": "x" * 300_000}, {"d": "x" * 300_000}):
        assert cluster.apply(builders.config_map(**data))[0]["data"] == data


def test_of_two_definitions_the_later_one_counts():
    cluster, first = Cluster(nodes=0), builders.deployment()
    first["metadata"]["finalizers"] = ["example.com/a", "example.com/b"]
    second = builders.deployment(strategy={"type": "Recreate"})
    second["metadata"]["finalizers"] = ["example.com/b"]
    _, stored = cluster.apply(first, second)
    assert (stored["spec"]["strategy"], stored["metadata"]["finalizers"]) == ({"type": "Recreate"}, ["example.com/b"])
    assert "the later one counts" in str(cluster.warnings)


@pytest.fixture(scope="module")
def source():
    cluster = Cluster(nodes={"count": 2, "prefix": "old-"}, seed=7)
    claim = named("v1", "PersistentVolumeClaim", "data")
    claim["spec"] = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    database = workload("StatefulSet", "db", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    cluster.apply(builders.deployment("web", 2), builders.service(), claim, database, workload("Job", "done"))
    cluster.apply(behaving(workload("Job", "busy"), run_for="1h"))
    return cluster.run_for("1m")


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["po pvc", "po deploy pvc pv", "po svc ep endpointslices deploy rs sts job pvc pv no ns sa cm ev"])
def test_an_export_runs_the_same_pods_in_another_cluster(source, kinds):
    cluster = Cluster(nodes=1)
    for _ in range(2):
        cluster.apply(source.list(kind) for kind in kinds.split())
        assert phases(cluster.run_for("2m")) == {"Running": 4}
    assert "has finished" in str(cluster.warnings)


def test_an_applied_node_can_be_resized_deleted_and_applied_again():
    cluster = Cluster(nodes=0)
    cluster.apply(builders.node(cpu="1"), builders.deployment(cpu="2"))
    assert phases(cluster.run_until_converged()) == {"Pending": 1}
    cluster.apply(builders.node(cpu="2"))
    assert phases(cluster.run_until_converged()) == {"Running": 1}
    cluster.delete("Node", "node-1")
    cluster.run_for("5m").apply(builders.node())
    assert phases(cluster.run_for("10m")) == {"Running": 1}


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_node_given_as_not_ready_stays_down_until_it_is_restored(is_applied):
    down = [builders.node() | {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}]
    cluster = Cluster(nodes=0 if is_applied else down)
    cluster.apply(down if is_applied else [], builders.pod())
    assert "nodeName" not in cluster.run_for("10m").get("Pod", "alone")["spec"]
    assert "stays down" in str(cluster.warnings)
    cluster.restore_node("node-1")
    assert phases(cluster.run_until_converged()) == {"Running": 1}


def test_copies_of_an_exported_node_are_different_machines(source):
    nodes = Cluster(nodes={"count": 3, "template": source.get("Node", "old-1")}, zones=2).list("Node")
    assert [node["metadata"]["labels"]["kubernetes.io/hostname"] for node in nodes] == ["node-1", "node-2", "node-3"]
    assert [node["metadata"]["labels"]["topology.kubernetes.io/zone"] for node in nodes] == ["zone-1", "zone-2", "zone-1"]
    assert len({node["spec"]["podCIDR"] for node in nodes}) == len({node["status"]["addresses"][0]["address"] for node in nodes}) == 3


FIT = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"resources": [{"name": "cpu", "wieght": 2}]}}}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"nodes": {"count": 1, "template": {"status": {"capacty": {}}}}}, "template.status.capacty: unknown field"),
        ({"nodes": builders.node(labels={"gpu": True})}, "gpu: .*put the value in quotes"),
        ({"nodes": builders.node(taints=[{"key": "a", "effect": "Never"}])}, "Unsupported value"),
        ({"scheduler_config": {"profiles": [{"pluginConfig": [FIT]}]}}, r"resources\[0\].wieght"),
        ({"scheduler_config": {"profiles": [{"plugins": {"score": {"disabled": ["*"]}}}]}}, "expected a mapping"),
        ({"scheduler_config": {"podMaxBackoffSeconds": "5s"}}, "expected an integer"),
    ],
)
def test_nodes_and_scheduler_configurations_are_checked_strictly(options, message):
    with pytest.raises(ValueError, match=message):
        Cluster(**options)


@pytest.mark.parametrize(
    ("obj", "message"),
    [
        (behaving(builders.pod(), runfor="1m"), "expected run-for"),
        (behaving(workload("Job"), **{"run-for.mian": "1m"}), 'no container "mian"'),
        (behaving(workload("DaemonSet"), run_for="ten"), "not understood"),
        (workload("Job") | {"metadata": behaving(builders.pod(), run_for="1m")["metadata"]}, "move it to spec.template"),
        (builders.pod(nodeName="nowhere"), 'no node "nowhere"'),
    ],
)
def test_what_will_have_no_effect_is_warned_of(obj, message):
    cluster = Cluster(nodes=0)
    cluster.apply(obj)
    (warning,) = cluster.warnings
    assert message in str(warning)


def test_a_workload_beyond_the_limit_is_refused():
    cluster = Cluster(nodes=0)
    with pytest.raises(ManifestError, match="at most 1000000 Pods"):
        cluster.apply(builders.deployment("web", 2_000_000_000))
    cluster.apply(builders.deployment())
    with pytest.raises(ApiError, match="at most 1000000 Pods"):
        cluster.scale("Deployment", "web", 2_000_000_000)


@pytest.mark.parametrize("resource", ["cpu", "memory"])
def test_a_huge_request_stays_pending(resource):
    cluster, pod = Cluster(nodes=1), builders.pod(**{resource: "1e30"})
    pod["spec"]["containers"].append(pod["spec"]["containers"][0] | {"name": "second"})
    cluster.apply(pod, builders.pod("bound", nodeName="node-1", **{resource: "1e30"}), builders.pod("small"))
    assert phases(cluster.run_until_converged()) == {"Failed": 1, "Pending": 1, "Running": 1}


@pytest.mark.parametrize("name", ["standard", "zfs"])
def test_the_default_storage_class_of_a_manifest_wins_over_the_built_in_one(name):
    own = named("storage.k8s.io/v1", "StorageClass", name, provisioner="example.com/disk")
    own["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim, stored = Cluster(nodes=0).apply(named("v1", "PersistentVolumeClaim", "data", spec=spec), own)
    assert (claim["spec"]["storageClassName"], stored["provisioner"]) == (name, "example.com/disk")


def test_a_stage_can_ask_for_lists_of_addresses():
    template = "phase: Running\nhostIP: {{ index (NodeIPsWith .spec.nodeName) 0 }}\n"
    template += "podIP: {{ index (PodIPsWith .spec.nodeName false .metadata.uid) 0 }}\n"
    selector = {"matchExpressions": [{"key": ".status.phase", "operator": "In", "values": ["Pending"]}]}
    spec = {"resourceRef": {"apiGroup": "v1", "kind": "Pod"}, "selector": selector, "next": {"statusTemplate": template}}
    cluster = Cluster(nodes=1)
    cluster.apply(named("kwok.x-k8s.io/v1alpha1", "Stage", "start", spec=spec), builders.pod())
    status = cluster.run_for("1m").get("Pod", "alone")["status"]
    assert (status["hostIP"], status["podIP"]) == ("172.16.0.1", "10.244.0.2")
