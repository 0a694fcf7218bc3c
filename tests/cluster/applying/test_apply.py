"""Apply: all or nothing, create or update, and the merge with what was applied last."""

import copy
import json

import pytest

from kubesim import ApiError, Cluster, ManifestError
from kubesim.cluster.applying.three_way import LAST_APPLIED, patch_of
from kubesim.testing.builders import config_map, deployment, namespace, pod, service

POD = "io.k8s.api.core.v1.Pod"


@pytest.fixture
def cluster() -> Cluster:
    return Cluster(nodes=0)


def test_apply_returns_what_is_stored_with_its_defaults(cluster: Cluster) -> None:
    (stored,) = cluster.apply(deployment("web", 3))
    assert stored["spec"]["strategy"]["type"] == "RollingUpdate"
    assert stored == cluster.get("Deployment", "web") == cluster.get("deploy", "web")
    assert json.loads(stored["metadata"]["annotations"][LAST_APPLIED])["spec"]["replicas"] == 3


def test_a_null_removes_an_entry_of_an_existing_map(cluster: Cluster) -> None:
    web = deployment("web", 1)
    container = web["spec"]["template"]["spec"]["containers"][0]
    for tier, limit in (("front", "2"), (None, None)):
        web["metadata"]["labels"] = {"app": "web", "tier": tier}
        web["metadata"]["annotations"] = {"tier": tier}
        container["resources"] = {"requests": {"cpu": "1"}, "limits": {"cpu": limit, "memory": "1024Mi"}}
        (stored,) = cluster.apply(web)
    assert stored["metadata"]["labels"] == {"app": "web"}
    assert stored["metadata"]["annotations"]["tier"] == ""
    assert stored["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] == {"memory": "1Gi"}


def test_a_null_entry_in_a_new_list_item_is_a_zero_value(cluster: Cluster) -> None:
    web = deployment("web", 1)
    cluster.apply(web)
    web["spec"]["template"]["spec"]["containers"].append({"name": "side", "image": "side:1", "resources": {"limits": {"cpu": None}}})
    (stored,) = cluster.apply(web)
    assert stored["spec"]["template"]["spec"]["containers"][1]["resources"]["limits"] == {"cpu": "0"}


def test_sources_may_be_mixed(cluster: Cluster, tmp_path) -> None:
    (tmp_path / "a.yaml").write_text(json.dumps(config_map("a")))
    (tmp_path / "b.json").write_text(json.dumps(config_map("b")))
    text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n"
    stored = cluster.apply(tmp_path, text, config_map("d"), [config_map("e"), config_map("f")], [str(tmp_path / "a.yaml"), config_map("g")])
    assert [obj["metadata"]["name"] for obj in stored] == ["a", "b", "c", "d", "e", "f", "a", "g"]
    with pytest.raises(ValueError, match="expected a path, YAML or JSON, an object or a list of objects"):
        cluster.apply(3)  # type: ignore[arg-type]


def test_nothing_of_a_bad_source_is_applied(cluster: Cluster) -> None:
    before = cluster.digest
    with pytest.raises(ManifestError) as caught:
        cluster.apply([config_map("fine"), deployment("web", -1), deployment("two", template={})])
    assert len(caught.value.problems) >= 2
    assert cluster.digest == before
    with pytest.raises(ApiError, match='configmaps "fine" not found'):
        cluster.get("ConfigMap", "fine")


def test_earlier_objects_are_foundations_of_later_ones(cluster: Cluster) -> None:
    stored = cluster.apply([namespace("shop"), deployment("web", namespace="shop"), service("web", namespace="shop")])
    assert [obj["metadata"].get("namespace") for obj in stored] == [None, "shop", "shop"]
    with pytest.raises(ManifestError, match="must be greater than or equal to 0"):
        cluster.apply([namespace("other"), deployment("web", -1, namespace="other")])
    with pytest.raises(ManifestError, match='namespaces "nowhere" not found; add the Namespace to the input$'):
        cluster.apply(deployment("web", namespace="nowhere"))


def test_applying_twice_changes_nothing(cluster: Cluster) -> None:
    (first,) = cluster.apply(deployment("web", 3))
    (second,) = cluster.apply(deployment("web", 3))
    assert second["metadata"]["generation"] == 1
    assert second["spec"] == first["spec"]


def test_a_field_that_is_gone_from_the_manifest_is_removed(cluster: Cluster) -> None:
    one = deployment("web", 3, minReadySeconds=5)
    one["metadata"]["labels"] = {"tier": "front", "stage": "test"}
    cluster.apply(one)
    two = copy.deepcopy(one)
    del two["spec"]["minReadySeconds"], two["metadata"]["labels"]["stage"]
    two["spec"]["template"]["spec"]["containers"][0]["name"] = "other"
    (stored,) = cluster.apply(two)
    assert stored["metadata"]["labels"] == {"tier": "front"}
    assert stored["spec"].get("minReadySeconds", 0) == 0
    assert [each["name"] for each in stored["spec"]["template"]["spec"]["containers"]] == ["other"]


def test_what_others_wrote_stays(cluster: Cluster) -> None:
    manifest = deployment("web", 3)
    del manifest["spec"]["replicas"]
    cluster.apply(manifest)
    cluster.scale("Deployment", "web", 7)
    cluster.patch("Deployment", "web", {"metadata": {"annotations": {"by": "someone"}}})
    (stored,) = cluster.apply(manifest)
    assert stored["spec"]["replicas"] == 7
    assert stored["metadata"]["annotations"]["by"] == "someone"


def test_an_immutable_field_is_refused(cluster: Cluster) -> None:
    cluster.apply(deployment("web"))
    other = deployment("web")
    other["spec"]["selector"] = other["spec"]["template"]["metadata"]["labels"] = None
    other["spec"]["selector"] = {"matchLabels": {"app": "x"}}
    other["spec"]["template"]["metadata"] = {"labels": {"app": "x"}}
    with pytest.raises(ManifestError, match=r"spec\.selector: Invalid value: .*field is immutable"):
        cluster.apply(other)


def test_names_of_kinds(cluster: Cluster) -> None:
    cluster.apply(pod("one"))
    for word in ("Pod", "pod", "pods", "po", "PODS"):
        assert cluster.get(word, "one")["kind"] == "Pod"
    with pytest.raises(ValueError, match="there is no kind called 'Podd'; expected Pod"):
        cluster.list("Podd")
    with pytest.raises(ValueError, match="expected a kind of Kubernetes"):
        cluster.get("zzz", "x")


PATCHES = [
    ({}, {"spec": {"a": 1}}, {"spec": {"a": 1}}),
    ({"spec": {"hostNetwork": True}}, {"spec": {}}, {"spec": {"hostNetwork": None}}),
    (
        {"spec": {"containers": [{"name": "a", "image": "x", "tty": True}, {"name": "b"}]}},
        {"spec": {"containers": [{"name": "a", "image": "y"}]}},
        {"spec": {"containers": [{"name": "a", "image": "y", "tty": None}, {"name": "b", "$patch": "delete"}]}},
    ),
    ({"spec": {"containers": [{"name": "a", "args": ["1"]}]}}, {"spec": {"containers": [{"name": "a", "args": ["2"]}]}}, None),
    (
        {"spec": {"nodeSelector": {"a": "1", "b": "2"}}},
        {"spec": {"nodeSelector": {"b": "3"}}},
        {"spec": {"nodeSelector": {"b": "3", "a": None}}},
    ),
    ({"unknown": [{"name": "a"}]}, {"unknown": []}, {"unknown": []}),
]


@pytest.mark.parametrize(("before", "after", "expected"), PATCHES)
def test_the_patch_from_one_manifest_to_the_next(before: dict, after: dict, expected: dict | None) -> None:
    assert patch_of(before, after, POD) == (after if expected is None else expected)


def test_warnings_of_admission_are_kept_in_a_namespace_of_the_same_manifest(cluster):
    shop = namespace("shop")
    shop["metadata"]["labels"] = {"pod-security.kubernetes.io/warn": "restricted"}
    cluster.apply(deployment(namespace="shop"), shop)
    (warning,) = cluster.warnings
    assert "would violate PodSecurity" in str(warning)


@pytest.mark.parametrize(
    "problem",
    [
        {"status": {"conditions": [{"type": "DiskPressure", "status": "True"}]}},
        {"spec": {"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]}},
    ],
)
def test_a_node_that_loses_its_problem_gets_a_warning(cluster, problem):
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "sick"}, **problem}
    cluster.apply(node)
    for each in (cluster, Cluster(nodes=node)):
        assert "starts healthy" in str(each.warnings)
        assert not each.run_until_converged().get("Node", "sick")["spec"].get("taints")


def test_a_misspelt_field_of_a_patch_gets_a_warning(cluster):
    cluster.apply(deployment())
    cluster.patch("Deployment", "web", {"spec": {"replica": 3}})
    [patched] = map(str, cluster.warnings)
    assert 'unknown field "spec.replica"' in patched


def test_a_patch_changes_the_status_only_through_its_subresource(cluster):
    body = {"status": {"conditions": [{"type": "Checked", "status": "True"}]}}
    assert "conditions" not in cluster.patch("Namespace", "default", body)["status"]
    patched = cluster.patch("Namespace", "default", body, subresource="status")
    assert patched["status"]["conditions"][0]["type"] == "Checked"
