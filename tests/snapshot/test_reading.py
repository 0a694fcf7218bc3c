"""The forms of a dump, and bad ones."""

import bz2
import gzip
import io
import json
import lzma
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml

from kubesim.snapshot import SnapshotError, parsing, read_snapshot
from tests.snapshot.objects import obj

pytestmark = pytest.mark.slow

TEXTS = ["yes", "1e5", "0644", "1.2.3", "", "null", "é\t\x1b", 'a,{"kind":1}', "two\n- lines\n---\n", "x: &y z", "10.0.0.1", "nan", "-"]
ITEMS = [obj("v1", "ConfigMap", f"c{index}", data={"text": text}) for index, text in enumerate(TEXTS)]
ITEMS += json.loads((Path(__file__).parents[2] / "examples/whatif/cluster.json").read_text())["items"]
LIST = {"apiVersion": "v1", "items": ITEMS, "kind": "List"}
JSON = json.dumps(LIST, indent=4).encode()
YAML = yaml.dump(LIST, Dumper=yaml.CSafeDumper).replace("text: 1e5", "text: '1e5'").encode()
LOGS = b"\n==== START logs for container a of pod b/c ====\n{\n}\n---\n\xff no line end==== END logs for container a of pod b/c ====\n"


def typed_lists():
    lists = {"Job": {"kind": "JobList", "apiVersion": "batch/v1", "items": None}}
    for item in ITEMS:
        own = lists.setdefault(item["kind"], {"kind": item["kind"] + "List", "apiVersion": item["apiVersion"], "items": []})
        own["items"].append({key: value for key, value in item.items() if key not in ("kind", "apiVersion")})
    return {f"dump/{kind}.json": json.dumps(each, indent=4).encode() for kind, each in lists.items()}


def tar(files):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return content.getvalue()


def zipped(files, method=zipfile.ZIP_DEFLATED):
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", method) as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return content.getvalue()


FOLDER = {**typed_lists(), "dump/pod/logs.txt": b"{", "dump/._Node.json": b"\0\5"}
FORMS = {
    "json": JSON,
    "compact": json.dumps(LIST, separators=(",", ":")).encode(),
    "array": json.dumps(ITEMS).encode(),
    "json lines": "\n".join(map(json.dumps, ITEMS)).encode(),
    "yaml": YAML,
    "indented": YAML.replace(b"\n ", b"\n   ").replace(b"\n- ", b"\n  - "),
    "booleans": YAML.replace(b": true\n", b": True\n"),
    "anchors": YAML.replace(b"kind: Pod\n", b"kind: *p\n").replace(b"*p\n", b"&p Pod\n", 1),
    "powershell": YAML.decode().replace("\n", "\r\n").encode("utf-16"),
    "gzip": gzip.compress(JSON),
    "tar.gz": gzip.compress(tar(FOLDER)),
    "tar.xz": lzma.compress(tar(FOLDER), preset=0),
    "tar.bz2": bz2.compress(tar(FOLDER), 1),
    "zip": zipped(FOLDER),
    "cluster-info on stdout": LOGS.join(typed_lists().values()),
}


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(parsing, "BATCH_BYTES", 50)


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_objects(tmp_path, form):
    (tmp_path / "dump").write_bytes(FORMS[form])
    assert read_snapshot(tmp_path / "dump").objects == read_snapshot(ITEMS).objects


@pytest.mark.parametrize("scalar", ["yes", "Off", "n", "True", "~", "NULL", "0644", "-0x1f", "0b11", "1_000", "'yes'", "yesterday", "0"])
@pytest.mark.parametrize("place", ["{}", "  {}  # why", "{{a: {}}}", "[a, {}]", "\n  - {}"])
def test_a_batch_of_a_long_list_is_read_as_a_short_list_is(monkeypatch, scalar, place):
    def values():
        return [item["value"] for document in parsing.documents(text.encode(), "dump") for item in document["items"]]

    text = "apiVersion: v1\nkind: List\nitems:\n" + f"- kind: Example\n  value: {place.format(scalar)}\n" * 8
    in_batches = values()
    monkeypatch.setattr(parsing, "BATCH_BYTES", len(text) + 1)
    assert in_batches == values()


def test_a_folder_is_read_with_its_subfolders_and_an_empty_list_counts_as_dumped(tmp_path):
    for name, data in FOLDER.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(data)
    snapshot = read_snapshot(tmp_path)
    assert snapshot.objects == read_snapshot(ITEMS).objects
    assert (snapshot.may_omit_kind("Job"), snapshot.may_omit_kind("CronJob")) == (False, True)


BAD = [
    (FORMS["tar.gz"][:-4], "truncated"),
    (FORMS["gzip"][:2000], "truncated"),
    (FORMS["tar.xz"][:200] + bytes(200), "damaged"),
    (FORMS["tar.bz2"][:4] + bytes(200), "damaged"),
    (FORMS["zip"][:-30], "truncated"),
    (zipped({"a.json": JSON[:9]}, zipfile.ZIP_BZIP2), "unpack the archive"),
    (zipped({"a.json": bytes(3 << 20)}), "at most 2 MiB"),
    (b"\x28\xb5\x2f\xfd\0", "zstd"),
    (tar(FOLDER)[:1024], "truncated"),
    (YAML[: YAML.rindex(b"\n- ")], "truncated"),
    (b"\n".join(JSON.splitlines()[:900]) + b"\n", "line 901: the JSON is truncated"),
    (b"```yaml\n" + YAML, "line 1: not YAML"),
    (YAML + YAML, "several lists"),
    (b"", "no Nodes"),
    (json.dumps(ITEMS[:2]).encode(), "no Nodes"),
    (b"NAME   STATUS\nnode-1 Ready\n", "not a Kubernetes object"),
    (JSON.replace(b'"replicas": 5', b'"replicas": "5"'), "Deployment shop/web: spec.replicas"),
    (JSON.replace(b'"500m"', b'"lots"'), "quantity"),
    (gzip.compress(bytes(3 << 20)), "at most 2 MiB"),
]


@pytest.mark.parametrize(("content", "words"), BAD, ids=[words for _, words in BAD])
def test_a_bad_dump_is_one_sentence(tmp_path, content, words):
    (tmp_path / "dump").write_bytes(content)
    with pytest.raises(SnapshotError) as refused:
        read_snapshot(tmp_path / "dump", bytes_max=2 << 20)
    assert words in str(refused.value).removeprefix(str(tmp_path)) and "\n" not in str(refused.value)


def test_an_autoscaler_of_version_1_keeps_its_target():
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "maxReplicas": 5, "targetCPUUtilizationPercentage": 30}
    scaler = {"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "old"}, "spec": spec}
    snapshot = read_snapshot([*ITEMS, scaler])
    (metric,) = snapshot.objects["horizontalpodautoscalers.autoscaling"]["default/old"]["spec"]["metrics"]
    assert metric["resource"]["target"]["averageUtilization"] == 30
    assert not [text for text in snapshot.warnings if "without conversion" in text or "are dropped" in text]


@pytest.mark.parametrize(("version", "selector"), [("policy/v1beta1", None), ("policy/v1", {})])
def test_an_empty_selector_of_an_old_budget_selects_no_pod(version, selector):
    snapshot = read_snapshot([*ITEMS, obj(version, "PodDisruptionBudget", "old", spec={"selector": {}, "maxUnavailable": 0})])
    assert snapshot.get("poddisruptionbudgets.policy", "default", "old")["spec"].get("selector") == selector


@pytest.mark.parametrize(("versions", "kept"), [(("10", "9"), "first"), (("9", "10"), "last"), (("9", "9"), "last"), (("9", ""), "last")])
def test_of_two_states_of_an_object_the_newer_counts(versions, kept):
    states = [obj("v1", "ConfigMap", "twice", data={"state": each}) for each in ("first", "last")]
    for state, version in zip(states, versions):
        state["metadata"] |= {"uid": "one", "resourceVersion": version}
    assert read_snapshot([*ITEMS, *states]).get("configmaps", "default", "twice")["data"] == {"state": kept}


def test_an_autoscaler_of_version_2beta1_keeps_its_target():
    metric = {"type": "Resource", "resource": {"name": "cpu", "targetAverageUtilization": 30}}
    spec = {"maxReplicas": 5, "scaleTargetRef": {"kind": "Deployment", "name": "web"}, "metrics": [metric]}
    snapshot = read_snapshot([*ITEMS, obj("autoscaling/v2beta1", "HorizontalPodAutoscaler", "old", spec=spec)])
    (metric,) = snapshot.get("horizontalpodautoscalers.autoscaling", "default", "old")["spec"]["metrics"]
    assert metric["resource"]["target"] == {"type": "Utilization", "averageUtilization": 30}


def device_objects(version, device, request):
    pool = {"name": "one", "generation": 1, "resourceSliceCount": 1}
    claim = {
        "devices": {"requests": [{"name": "gpu", **request}, {"name": "any", "firstAvailable": [{"name": "a", "deviceClassName": "a"}]}]}
    }
    return [
        obj(version, "ResourceSlice", "one", spec={"driver": "gpu.example.com", "allNodes": True, "pool": pool, "devices": [device]}),
        obj(version, "ResourceClaim", "one", spec=claim),
        obj(version, "ResourceClaimTemplate", "one", spec={"spec": claim}),
    ]


@pytest.mark.parametrize("plural", ["resourceslices", "resourceclaims", "resourceclaimtemplates"])
def test_devices_and_claims_of_version_1beta1_are_converted(plural):
    details = {"attributes": {"model": {"string": "a100"}}, "capacity": {"memory": {"value": "40Gi"}}}
    request = {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2}
    old = read_snapshot([*ITEMS, *device_objects("resource.k8s.io/v1beta1", {"name": "first", "basic": details}, request)])
    new = read_snapshot([*ITEMS, *device_objects("resource.k8s.io/v1", {"name": "first", **details}, {"exactly": request})])
    (old_object,) = old.all(f"{plural}.resource.k8s.io")
    (new_object,) = new.all(f"{plural}.resource.k8s.io")
    assert old_object["spec"] == new_object["spec"]
    assert old.warnings == new.warnings
