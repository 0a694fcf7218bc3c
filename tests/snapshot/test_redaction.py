"""``kubesim snapshot`` keeps only allowed text, and what it keeps gives the same answers."""

import copy
import json
from pathlib import Path

import pytest

from kubesim import Cluster, whatif
from kubesim.api import schema
from kubesim.api.kinds import KINDS
from kubesim.kubelet.commands import predict_exit
from kubesim.snapshot import allowed
from kubesim.snapshot.redaction import redact
from kubesim.testing import builders
from tests.api.specimens import GOOD
from tests.snapshot.objects import obj
from tests.whatif import dumps

SECRET = "made-up-password"
EXAMPLE = Path(__file__).parents[2] / "examples/whatif/cluster.json"
CONTAINER = {
    "name": "main",
    "image": "app:1",
    "command": ["run", f"--key={SECRET}"],
    "args": [SECRET],
    "env": [{"name": "KEY", "value": SECRET}],
    "resources": {"requests": {"cpu": "1"}},
    "livenessProbe": {"exec": {"command": ["mysql", f"-p{SECRET}"]}},
    "readinessProbe": {"httpGet": {"port": 80, "path": f"/?key={SECRET}", "httpHeaders": [{"name": "Key", "value": SECRET}]}},
    "startupProbe": {"grpc": {"port": 90, "service": SECRET}},
    "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", f"echo {SECRET}; sleep 5"]}}},
}
VOLUMES = [
    {"name": "a", "csi": {"driver": "example.com", "volumeAttributes": {"key": SECRET}}},
    {"name": "b", "gitRepo": {"repository": f"https://me:{SECRET}@example.com/repo"}},
]
SPEC = {"containers": [CONTAINER], "volumes": VOLUMES, "tolerations": [{"key": "pool", "value": "gpu"}]}
TEMPLATE = {"metadata": {"annotations": {"example.com/key": SECRET}}, "spec": SPEC}
WEBHOOK = {"name": "a.example.com", "clientConfig": {"url": f"https://example.com/{SECRET}"}}
LEAKY = [
    obj("v1", "Pod", "a", spec={**SPEC, "future": SECRET}, status={"message": SECRET}),
    obj("v1", "PersistentVolume", "a", spec={"mountOptions": [f"password={SECRET}"], "flexVolume": {"options": {"a": SECRET}}}),
    obj("v1", "Secret", "a", stringData={"key": SECRET}),
    obj("storage.k8s.io/v1", "StorageClass", "a", parameters={"restuserkey": SECRET}),
    obj("apps/v1", "ControllerRevision", "a", data={"spec": {"template": {"$patch": "replace", **TEMPLATE}}}),
    obj("resource.k8s.io/v1", "DeviceClass", "a", spec={"config": [{"opaque": {"driver": "a", "parameters": {"key": SECRET}}}]}),
    obj("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "a", webhooks=[WEBHOOK]),
    obj("example.com/v1", "App", "a", spec={"env": {"KEY": SECRET}, "name": SECRET, "sets": [{"template": TEMPLATE}]}),
    obj("example.com/v1", "App", "a", spec={"containers": [{"name": "a", "env": {"KEY": SECRET}}], "replicas": SECRET}),
    obj("karpenter.sh/v1", "NodePool", "a", spec={"template": {"metadata": TEMPLATE["metadata"]}}),
]


def redacted(value):
    value = copy.deepcopy(value)
    redact(value)
    return value


@pytest.mark.parametrize("leaky", LEAKY, ids=lambda each: each["kind"])
def test_text_that_is_not_allowed_is_gone(leaky):
    assert SECRET not in json.dumps(redacted(leaky))


def test_a_redacted_pod_is_valid_and_keeps_what_scheduling_reads():
    cluster = Cluster(nodes=1)
    cluster.apply(redacted(obj("v1", "Pod", "a", spec=SPEC)))
    spec = cluster.get("Pod", "a")["spec"]
    assert spec["tolerations"][0] == SPEC["tolerations"][0] and spec["containers"][0]["resources"] == CONTAINER["resources"]
    assert predict_exit(spec["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]) == (5 * 10**9, 0)


def test_a_custom_workload_keeps_its_size_and_template():
    spec = redacted(obj("example.com/v1", "App", "a", spec={"replicas": 3, "template": TEMPLATE}))["spec"]
    assert spec["replicas"] == 3 and spec["template"]["spec"]["containers"][0]["resources"] == CONTAINER["resources"]


@pytest.mark.parametrize("resource", GOOD)
def test_every_kind_keeps_its_types(resource):
    kind = KINDS.by_resource(resource)
    value = redacted({"apiVersion": kind.api_version, "kind": kind.kind, **GOOD[resource], "metadata": {"name": "a"}})
    assert schema.check(value, kind.schema) == []


@pytest.mark.slow
def test_a_redacted_dump_gives_the_same_answer(tmp_path):
    dump = json.loads(EXAMPLE.read_text())
    (tmp_path / "dump.json").write_text(json.dumps({**dump, "items": [*map(redacted, dump["items"])]}))
    before, after = (whatif.drain(Cluster.from_snapshot(path), "general-b-2") for path in (EXAMPLE, tmp_path / "dump.json"))
    assert str(after) == str(before)


@pytest.mark.parametrize("lost", [set(), {"addressType", "nonResourceURLs", "verbs"}], ids=["today", "0.6.0"])
def test_what_a_release_redacted_can_be_updated(monkeypatch, lost):
    monkeypatch.setattr(allowed, "FIELDS", allowed.FIELDS - lost)
    pods, health = {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}, {"verbs": ["get"], "nonResourceURLs": ["/healthz"]}
    rule = {"subjects": [{"kind": "Group", "group": {"name": "g"}}], "resourceRules": [pods | {"clusterScope": True}]}
    flow = {"priorityLevelConfiguration": {"name": "low"}, "rules": [rule | {"nonResourceRules": [health]}]}
    objects = [
        dumps.obj("rbac.authorization.k8s.io/v1", "ClusterRole", "reader", rules=[pods, health]),
        dumps.obj("flowcontrol.apiserver.k8s.io/v1", "FlowSchema", "slow", spec=flow),
    ]
    for family, address in {"IPv4": "10.0.0.1", "IPv6": "fd00::1", "FQDN": "db.example.com"}.items():
        fields = {"addressType": family, "endpoints": [{"addresses": [address]}]}
        objects.append(dumps.obj("discovery.k8s.io/v1", "EndpointSlice", family.lower(), "shop", **fields))
    redacted = json.loads(json.dumps(objects))
    for each in redacted:
        redact(each)
    cluster = dumps.load(dumps.namespace(), dumps.node("a"), *redacted)
    for each in objects:
        metadata = each["metadata"]
        updated = cluster.patch(each["kind"], metadata["name"], {"metadata": {"labels": {"a": "b"}}}, metadata.get("namespace"))
        assert updated["metadata"]["labels"] == {"a": "b"}
    assert "*" not in json.dumps(cluster.get("ClusterRole", "reader")["rules"])


@pytest.mark.parametrize("place", ["listens", "listens.main", "Behavior"])
@pytest.mark.parametrize(("port", "is_ready"), [(80, True), (81, False)])
def test_a_redacted_probe_still_matches_the_port_that_served_its_path(place, port, is_ready):
    listens = f"80/{SECRET},grpc:90"
    pod = builders.pod("web")
    pod["spec"]["containers"][0] |= {"name": "main", "readinessProbe": {"httpGet": {"port": port, "path": f"/{SECRET}"}}}
    objects = [pod]
    if place == "Behavior":
        objects.insert(0, obj("kubesim.dev/v1alpha1", "Behavior", "web", spec={"listens": listens}))
    else:
        pod["metadata"]["annotations"] = {f"kubesim.dev/{place}": listens}
    for each in objects:
        redact(each)
    assert SECRET not in json.dumps(objects)

    cluster = Cluster(nodes=1)
    cluster.apply(objects)
    assert cluster.run_for("1m").get("Pod", "web")["status"]["containerStatuses"][0]["ready"] == is_ready
