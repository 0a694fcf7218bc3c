"""What the API serves and stores in each version of Kubernetes."""

from importlib import import_module

import pytest

from kubesim import ApiError, Cluster, ManifestError
from kubesim.api import data, schema
from kubesim.api.gated_fields import gated_fields
from kubesim.api.kinds import KINDS, kinds_of
from kubesim.api.kinds.by_release import VARYING_KINDS
from kubesim.api.kinds.registry import served_resources
from kubesim.api.release import PATCHES, Release, configure_release
from kubesim.apiserver.requests import Request
from kubesim.scheduler import SchedulerConfig
from kubesim.testing import builders

RELEASES = [Release(minor, patch, gates) for minor, patch in PATCHES.items() for gates in ((), (("GenericWorkload", True),))]
GROUPS = "podgroups.scheduling.k8s.io"


def obj(api_version, kind, name="a", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def pod(name="a", container=(), **spec):
    return obj("v1", "Pod", name, spec={"containers": [{"name": "main", "image": "main:1", **dict(container)}], **spec})


def group(version, min_count=2, **spec):
    return obj(f"scheduling.k8s.io/{version}", "PodGroup", spec={"schedulingPolicy": {"gang": {"minCount": min_count}}, **spec})


def dump_of(version):
    room = {"cpu": "8", "memory": "32Gi", "pods": "110"}
    return [obj("v1", "Node", status={"capacity": room, "allocatable": room, "nodeInfo": {"kubeletVersion": version}})]


def warnings_of(cluster):
    return "\n".join(map(str, cluster.warnings))


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_the_kinds_of_a_release_agree_with_its_discovery_data(release):
    rows = {(row["group"], row["version"], row["kind"]): row for row in served_resources(release)}
    for kind in kinds_of(release):
        row = rows[kind.group, kind.version, kind.kind]
        assert (kind.plural, kind.namespaced, sorted(kind.subresources)) == (
            row["plural"],
            row["namespaced"],
            sorted(row.get("subresources", ())),
        )
        assert schema.group_version_kind(kind.schema) == (kind.group, kind.version, kind.kind)


def test_versions_add_kinds():
    names = {version: {kind.kind for kind in kinds_of(configure_release(version, None))} for version in ("1.34", "1.35", "1.36", "1.37")}
    assert names["1.34"] == names["1.35"] == names["1.36"] - {"MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding"}
    assert names["1.37"] - names["1.36"] == {"ClusterTrustBundle", "DeviceTaintRule", "PodCertificateRequest", "StorageVersionMigration"}


def test_every_field_with_a_history_is_found_from_the_kinds_that_have_it():
    """A plain walk over the schema is the reference for the routes of the data."""
    fields, release = data.load("field-history")["fields"], Release(34, 3)

    def filled(field, ancestors):
        if field.code in "am":
            item = filled(field.item, ancestors)
            return [item] if field.code == "a" else {"key": item}
        struct = schema.definition(field.ref)
        if struct is None or struct.name in ancestors:
            return {}
        return {name: filled(each, {*ancestors, struct.name}) for name, each in struct.fields.items()}

    def expected(value, field, path):
        if field.code in "am":
            for key, item in enumerate(value) if field.code == "a" else value.items():
                yield from expected(item, field.item, (*path, key))
            return
        for name, item in value.items():
            history = fields.get(field.ref, {}).get(name, {})
            is_only_for_sidecars = path[-2:-1] == ("containers",) and name == "restartPolicy"
            if is_only_for_sidecars or "first" in history or not all(map(release.has, history.get("gates", ()))):
                yield (*path, name)
            else:
                yield from expected(item, schema.definition(field.ref).fields[name], (*path, name))

    count = 0
    for kind in KINDS:
        root = schema.Field("@", ref=kind.schema)
        value = filled(root, set())
        found = [use.path for use in gated_fields(release).uses(value, kind.schema) if use.rule.is_dropped]
        assert found == list(expected(value, root, ()))
        count += len(found)
    assert count > 500


@pytest.mark.parametrize(
    ("options", "is_kept"),
    [
        ({"kubernetes_version": "1.34"}, False),
        ({"kubernetes_version": "1.34", "feature_gates": {"HostnameOverride": True}}, True),
        ({}, True),
        ({"feature_gates": {"HostnameOverride": False}}, False),
    ],
)
def test_a_field_whose_gate_is_off_is_dropped_with_a_warning(options, is_kept):
    cluster = Cluster(nodes=0, **options)
    cluster.apply(pod(hostnameOverride="other"))
    assert ("hostnameOverride" in cluster.get("Pod", "a")["spec"]) == is_kept
    assert ("spec.hostnameOverride: Kubernetes" in warnings_of(cluster)) != is_kept


def test_a_patch_cannot_add_a_gated_field_but_a_stored_one_stays():
    lease = obj("coordination.k8s.io/v1", "Lease", "old", spec={"strategy": "OldestEmulationVersion"})
    cluster = Cluster.from_snapshot([*dump_of("v1.36.2"), lease | {"metadata": {"name": "old", "namespace": "default"}}])
    cluster.apply(obj("coordination.k8s.io/v1", "Lease", "new", spec={}))
    change = {"spec": {"strategy": "example.com/other"}}
    assert cluster.patch("Lease", "new", change)["spec"] == {}
    assert cluster.patch("Lease", "old", change)["spec"] == change["spec"]


def test_a_field_of_a_later_version_is_unknown():
    probed = pod(container={"readinessProbe": {"httpGet": {"port": 80, "protocol": "HTTP2"}}})
    cluster = Cluster(nodes=0)
    with pytest.raises(ManifestError, match=r"httpGet\.protocol.*Kubernetes 1\.36 does not have"):
        cluster.apply(probed)
    with pytest.raises(ApiError, match=r'unknown field "spec.containers\[0\].readinessProbe.httpGet.protocol"'):
        cluster.apiserver.call(Request("create", "pods", "default", "a", probed, options={"fieldValidation": "Strict"}))
    later = Cluster(nodes=0, kubernetes_version="1.37")
    later.apply(probed)
    assert "H2CContainerProbe is off" in warnings_of(later)


def test_an_inferred_version_keeps_what_the_default_keeps():
    cluster = Cluster(nodes=0, scheduler_config=SchedulerConfig(release=Release(34, 3, is_inferred=True)))
    driver = obj("storage.k8s.io/v1", "CSIDriver", spec={"tokenRequests": [{"audience": "a"}], "serviceAccountTokenInSecrets": True})
    cluster.apply(pod(hostnameOverride="other"), driver)
    assert cluster.get("Pod", "a")["spec"]["hostnameOverride"] == "other"
    assert warnings_of(cluster).count("it is kept") == 2
    assert cluster.list("MutatingAdmissionPolicy") == []


def test_a_kind_that_is_not_served_names_its_gate():
    with pytest.raises(ManifestError, match=r"v1\.36\.2 serves it only with the feature gate DRADeviceTaintRules"):
        Cluster(nodes=0).apply(obj("resource.k8s.io/v1", "DeviceTaintRule", spec={}))


def test_a_taint_rule_is_validated_and_gets_its_time():
    cluster = Cluster(nodes=0, kubernetes_version="1.37")
    with pytest.raises(ManifestError, match=r"spec\.taint\.effect"):
        cluster.apply(obj("resource.k8s.io/v1", "DeviceTaintRule", spec={"taint": {"key": "repair"}}))
    cluster.apply(obj("resource.k8s.io/v1", "DeviceTaintRule", spec={"taint": {"key": "repair", "effect": "NoSchedule"}}))
    assert cluster.get("DeviceTaintRule", "a")["spec"]["taint"]["timeAdded"] == "2026-01-01T00:00:00Z"


def test_a_group_of_v1beta1_gets_its_priority_and_may_change_only_its_count():
    cluster = Cluster(nodes=0, kubernetes_version="1.37", feature_gates={"GenericWorkload": True})
    cluster.apply(obj("scheduling.k8s.io/v1", "PriorityClass", "high", value=7), group("v1beta1", priorityClassName="high"))
    spec = cluster.patch(GROUPS, "a", {"spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}})["spec"]
    assert (spec["priority"], spec["disruptionMode"]) == (7, {"single": {}})
    with pytest.raises(ApiError, match="immutable"):
        cluster.patch(GROUPS, "a", {"spec": {"disruptionMode": {"single": None, "all": {}}}})
    with pytest.raises(ManifestError, match=r'expected "scheduling\.k8s\.io/v1beta1"'):
        cluster.apply(group("v1alpha2"))


def test_an_inferred_version_converts_a_group_of_v1alpha2():
    cluster = Cluster(nodes=0, scheduler_config=SchedulerConfig(release=Release(37, 3, (("GenericWorkload", True),), is_inferred=True)))
    cluster.apply(group("v1alpha2", disruptionMode="Pod"))
    assert cluster.get(GROUPS, "a")["apiVersion"] == "scheduling.k8s.io/v1beta1"
    assert "applied as v1beta1" in warnings_of(cluster)


def test_the_controllers_clean_up_the_kinds_of_their_release():
    cluster = Cluster(nodes=0, kubernetes_version="1.37", feature_gates={"GenericWorkload": True})
    cluster.apply(obj("v1", "Namespace", "team"), obj("v1", "ConfigMap", "owner"))
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": cluster.get("ConfigMap", "owner")["metadata"]["uid"]}
    owned = group("v1beta1") | {"metadata": {"name": "owned", "ownerReferences": [owner]}}
    cluster.apply(owned, group("v1beta1") | {"metadata": {"name": "inside", "namespace": "team"}})
    assert len(cluster.objects(GROUPS)) == 2
    cluster.delete("ConfigMap", "owner")
    cluster.delete("Namespace", "team")
    assert not cluster.run_for("1m").objects(GROUPS)


@pytest.mark.parametrize(("seconds", "message"), [(3599, ">= 3600"), (7862401, "<= 7862400")])
def test_the_lifetime_of_a_projected_certificate_is_bounded(seconds, message):
    source = {"signerName": "example.com/a", "keyType": "ED25519", "keyPath": "key", "maxExpirationSeconds": seconds}
    with pytest.raises(ManifestError, match=message):
        Cluster(nodes=0, kubernetes_version="1.37").apply(
            pod(volumes=[{"name": "v", "projected": {"sources": [{"podCertificate": source}]}}])
        )


def test_the_name_of_a_trust_bundle_starts_with_its_signer():
    spec = {"signerName": "example.com/a", "trustBundle": "-----BEGIN CERTIFICATE-----"}
    cluster = Cluster(nodes=0, kubernetes_version="1.37")
    cluster.apply(obj("certificates.k8s.io/v1", "ClusterTrustBundle", "example.com:a:one", spec=spec))
    with pytest.raises(ManifestError, match=r"must be named with prefix example\.com:a:"):
        cluster.apply(obj("certificates.k8s.io/v1", "ClusterTrustBundle", "one", spec=spec))


def test_a_misspelt_gate_gets_a_hint():
    with pytest.raises(ValueError, match="no feature gate .* did you mean HPAScaleToZero?"):
        Cluster(nodes=0, feature_gates={"HpaScaleToZero": True})


def test_every_kind_that_differs_between_releases_is_listed():
    kinds = kinds_of(Release(37, 3, (("GenericWorkload", True),)))
    varying = [kind.kind for kind in kinds if hasattr(import_module(f"kubesim.api.kinds.{kind.kind.lower()}"), "strategy_in")]
    assert sorted(varying) == sorted(VARYING_KINDS)


def is_accepted(cluster, manifest):
    try:
        cluster.apply(manifest)
    except ManifestError:
        return False
    return True


QUEUE = {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "10"}}}
TO_ZERO = {"minReplicas": 0, "maxReplicas": 5, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}}
ACCEPTED_IN = {
    "36 37 38 digit": obj("v1", "Service", "1st", spec={"ports": [{"port": 80}]}),
    "34 35 host bits": obj("networking.k8s.io/v1", "NetworkPolicy", spec={"ingress": [{"from": [{"ipBlock": {"cidr": "10.1.2.3/16"}}]}]}),
    "37 38 zero": obj("autoscaling/v2", "HorizontalPodAutoscaler", spec=TO_ZERO | {"metrics": [QUEUE]}),
    "zero with cpu": obj("autoscaling/v2", "HorizontalPodAutoscaler", "b", spec=TO_ZERO),
}


@pytest.mark.parametrize("minor", PATCHES)
def test_the_version_decides_what_is_valid(minor):
    cluster = Cluster(nodes=0, kubernetes_version=f"1.{minor}")
    assert [name for name, manifest in ACCEPTED_IN.items() if is_accepted(cluster, manifest) != (str(minor) in name)] == []


def test_an_inferred_version_warns_of_what_it_would_refuse():
    cluster = Cluster.from_snapshot(dump_of("v1.34.3"))
    cluster.apply(ACCEPTED_IN["36 37 38 digit"])
    assert "v1.34.3 refuses metadata.name" in " ".join(cluster.warnings)


@pytest.mark.parametrize(("version", "qos"), [("1.36", "Burstable"), ("1.37", "Guaranteed")])
def test_the_limits_of_a_pod_default_to_those_of_its_containers(version, qos):
    amounts = {"cpu": "1", "memory": "1Gi"}
    cluster = Cluster(nodes=0, kubernetes_version=version)
    cluster.apply(pod(container={"resources": {"limits": amounts}}, resources={"requests": amounts}))
    assert cluster.patch("Pod", "a", {"metadata": {"labels": {"a": "b"}}})["status"]["qosClass"] == qos


@pytest.mark.parametrize(("version", "has_zone"), [("1.34", False), ("1.35", True)])
def test_a_bound_pod_gets_the_zone_of_its_node(version, has_zone):
    cluster = Cluster(nodes=1, zones=1, kubernetes_version=version)
    cluster.apply(pod())
    assert ("labels" in cluster.run_for("1s").get("Pod", "a")["metadata"]) == has_zone


@pytest.mark.slow
@pytest.mark.parametrize(("version", "ready"), [("1.35.3", 3), ("1.35.4", 5), ("1.36", 5), ("1.37", 3)])
def test_a_bad_rollout_of_a_stateful_set_takes_max_unavailable_pods(version, ready):
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}
    cluster = Cluster(nodes=2, kubernetes_version=version)
    cluster.apply(builders.deployment("db", 6, podManagementPolicy="Parallel", updateStrategy=strategy) | {"kind": "StatefulSet"})
    cluster.run_for("1m").patch("StatefulSet", "db", {"spec": {"template": {"spec": {"nodeSelector": {"no": "such-node"}}}}})
    assert cluster.run_for("10m").get("StatefulSet", "db")["status"]["readyReplicas"] == ready
    cluster.patch("StatefulSet", "db", {"spec": {"template": {"spec": {"nodeSelector": None}}}})
    assert cluster.run_for("10m").get("StatefulSet", "db")["status"]["readyReplicas"] == 6


@pytest.mark.parametrize("target", [{"type": "AverageValue", "averageValue": "10"}, {"type": "Value", "value": "10"}])
def test_an_autoscaler_wakes_only_what_it_has_scaled_to_zero(target):
    metric = {"type": "External", "external": {"metric": {"name": "queue"}, "target": target}}
    cluster = Cluster(nodes=2, kubernetes_version="1.37")
    cluster.apply(builders.deployment("a", 2), obj("autoscaling/v2", "HorizontalPodAutoscaler", spec=TO_ZERO | {"metrics": [metric]}))

    def replicas_at(waiting):
        cluster.set_demand("Deployment", "a", metrics={"queue": waiting})
        return cluster.run_for("15m").get("Deployment", "a")["spec"]["replicas"]

    assert [replicas_at(0), replicas_at(10)] == [0, 1]
    cluster.patch("Deployment", "a", {"spec": {"replicas": 0}})
    assert replicas_at(20) == 0
    autoscaler = cluster.get("HorizontalPodAutoscaler", "a")
    assert autoscaler["status"]["observedGeneration"] == autoscaler["metadata"]["generation"] == 1


@pytest.mark.parametrize("source", [{"name": "example.com:a:one"}, {"signerName": "example.com/a", "labelSelector": {}}])
def test_a_pod_waits_for_its_trust_bundle(source):
    cluster = Cluster(nodes=1, kubernetes_version="1.37")
    volumes = [{"name": "v", "projected": {"sources": [{"clusterTrustBundle": source | {"path": "ca"}}]}}]
    cluster.apply(pod(volumes=volumes))
    assert cluster.run_for("1m").get("Pod", "a")["status"]["phase"] == "Pending"
    assert "FailedMount" in [event["reason"] for event in cluster.list("Event")]
    spec = {"signerName": "example.com/a", "trustBundle": "-----BEGIN CERTIFICATE-----"}
    cluster.apply(obj("certificates.k8s.io/v1", "ClusterTrustBundle", "example.com:a:one", spec=spec))
    assert cluster.run_for("1m").get("Pod", "a")["status"]["phase"] == "Running"
