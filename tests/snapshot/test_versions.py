"""A dump decides its version and its feature gates, and nothing in it that matters is dropped in silence."""

import pytest

from kubesim import Cluster
from kubesim.snapshot import read_snapshot
from kubesim.snapshot.model import UNREAD
from kubesim.snapshot.redaction import redact
from kubesim.testing.builders import deployment
from tests.snapshot.objects import node, obj, pod

ALPHA, BETA = "scheduling.k8s.io/v1alpha2", "scheduling.k8s.io/v1beta1"
RULE = obj("resource.k8s.io/v1", "DeviceTaintRule", "repair", spec={"deviceSelector": {}, "taint": {"key": "a", "effect": "NoSchedule"}})


def nodes(*versions):
    made = [node(f"n{index}") for index in range(len(versions))]
    for each, version in zip(made, versions):
        each["status"]["nodeInfo"] = {"kubeletVersion": version}
        each["status"]["capacity"]["pods"] = "110"
    return made


def group(api_version, count=2):
    return obj(api_version, "PodGroup", "train", spec={"schedulingPolicy": {"gang": {"minCount": count}}})


def members(count):
    return [pod(f"train-{index}", cpu="3", schedulingGroup={"podGroupName": "train"}) for index in range(count)]


def warnings_of(cluster):
    return " ".join(map(str, cluster.warnings))


@pytest.mark.parametrize(
    ("dump", "expected"),
    [
        (nodes("v1.34.9-eks-1", "v1.35.2", "v1.35.10", "fake"), "v1.35.10"),
        (nodes("kwok-v0.6.0"), "v1.36.2"),
        (nodes("v1.34.1", "v1.29.9"), "v1.34.1"),
        ([*nodes("v1.36.1"), group(BETA)], "v1.37.3 with GenericWorkload=true"),
        ([*nodes("v1.36.1"), group(ALPHA)], "v1.36.1 with GangScheduling=true,GenericWorkload=true"),
        ([*nodes("v1.36.1"), RULE], "v1.36.1 with DRADeviceTaintRules=true"),
        ([*nodes("v1.34.1"), pod("a", hostnameOverride="b")], "v1.34.1 with HostnameOverride=true"),
    ],
)
def test_the_newest_kubelet_and_the_objects_decide(dump, expected):
    assert str(read_snapshot(dump).release) == f"Kubernetes {expected}"


def test_the_recorded_apiserver_wins_over_the_kubelets():
    header = {"format": 1, "type": "dump", "kinds": [], "warnings": [], "kubernetes_version": "v1.37.1", "api_versions": [BETA]}
    dump = {"kind": "List", "items": nodes("v1.35.0"), "kubesim": header}
    assert str(read_snapshot(dump).release) == "Kubernetes v1.37.1 with GenericWorkload=true"


def test_the_option_wins_over_the_dump_and_names_what_it_loses(tmp_path):
    with Cluster.from_snapshot([*nodes("v1.37.3"), RULE], kubernetes_version="1.35") as cluster:
        assert (cluster.config.release.version, cluster.config.release.is_inferred) == ("1.35", False)
        assert "has no DeviceTaintRule" in warnings_of(cluster)
    with pytest.raises(ValueError, match="kubernetes_version is 1.36, but .* has podgroups.* of scheduling.k8s.io/v1beta1"):
        Cluster.from_snapshot([*nodes("v1.37.3"), group(BETA)], kubernetes_version="1.36")


def test_a_saved_copy_keeps_the_inferred_version_and_its_warning(tmp_path):
    with Cluster.from_snapshot([*nodes("v1.39.0"), group(BETA), RULE]) as cluster:
        cluster.save(tmp_path / "saved.json")
        loaded = Cluster.load(tmp_path / "saved.json")
    assert loaded.config.release == cluster.config.release and "1.39 runs as 1.38" in warnings_of(loaded)
    assert len(loaded.list("PodGroup")) == len(loaded.list("DeviceTaintRule")) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("version", "api_version"), [("v1.36.2", ALPHA), ("v1.37.3", BETA)])
@pytest.mark.parametrize("has_group", [True, False])
@pytest.mark.parametrize(("size", "started"), [(2, 2), (3, 0)])
def test_a_waiting_gang_starts_whole_or_not_at_all(version, api_version, has_group, size, started):
    dump = [*nodes(version, version), *members(size), *[group(api_version, size)] * has_group]
    with Cluster.from_snapshot(dump) as cluster:
        assert sum("nodeName" in each["spec"] for each in cluster.run_for("1m").list("Pod")) == started
        assert ("lacks these PodGroups" in warnings_of(cluster)) != has_group


@pytest.mark.parametrize(
    ("unknown", "is_unread"),
    [
        (obj("scheduling.k8s.io/v1alpha3", "CompositePodGroup", "a", spec={}), True),
        (pod("a", futureAffinity={"secret": "hunter2"}), True),
        (pod("a") | {"status": {"futureCount": 1}}, False),
        (obj("metrics.k8s.io/v1beta1", "NodeMetrics", "a"), False),
    ],
)
def test_what_kubesim_cannot_read_is_named_also_after_redaction(unknown, is_unread):
    redact(unknown)
    snapshot = read_snapshot([*nodes("v1.38.0"), unknown])
    assert "hunter2" not in str(unknown)
    assert any(text.startswith(UNREAD) for text in snapshot.warnings) == is_unread


def test_an_alpha_field_is_named():
    with_key = pod("a", volumes=[{"name": "v", "projected": {"sources": [{"podCertificate": {"signerName": "a.io/b", "keyPath": "c"}}]}}])
    assert "the field podCertificate is not simulated: Pod default/a" in read_snapshot([*nodes("v1.36.2"), with_key]).warnings


@pytest.mark.parametrize(
    ("fields", "options"),
    [({"podNetwork": "None"}, {}), ({"volumes": [{"name": "a", "emptyDir": {"mode": 0o700}}]}, {"kubernetes_version": "1.37"})],
)
def test_a_deployment_with_a_field_of_a_disabled_gate_gets_one_replica_set(fields, options):
    web = deployment("web", 1)
    web["spec"]["template"]["spec"] |= fields
    with Cluster.from_snapshot([*nodes("v1.38.0"), web], **options) as cluster:
        assert len(cluster.run_for("100ms").list("ReplicaSet")) == 1
        assert cluster.run_for("1m").get("Deployment", "web")["status"]["availableReplicas"] == 1


def test_a_cluster_that_was_saved_before_its_version_was_simulated_says_so(tmp_path):
    path = tmp_path / "saved.json"
    Cluster(nodes=0, kubernetes_version="1.37").save(path)
    path.write_text(path.read_text().replace('"replaces":""', '"replaces":"1.38"'))
    assert "1.38 runs as 1.37, as when it was saved" in warnings_of(Cluster.load(path))
    assert "runs as" not in warnings_of(Cluster.load(path, kubernetes_version="1.38"))
