"""Dumps as people pass them on: in bundles, masked and shortened."""

import json
from functools import cache

import pytest
import yaml
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import Cluster, SnapshotError, whatif
from kubesim.testing import builders
from tests.external import external
from tests.snapshot.test_restoring import real_dump
from tests.whatif.dumps import HOST, app, definition, listed, load, local_volume, manifest, node, obj, pod, spec, storage, write


def test_a_support_bundle_loads(tmp_path) -> None:
    """Bundles and must-gather folders hold other JSON files beside the objects; those are skipped like the logs."""
    write(tmp_path / "cluster-info/cluster_version.json", {"info": {"major": "1", "minor": "34"}, "string": "v1.34.3"})
    write(tmp_path / "cluster-resources/resources.json", [{"kind": "APIResourceList", "groupVersion": "v1", "resources": []}])
    write(tmp_path / "cluster-resources/nodes.json", listed(node("a")))
    write(tmp_path / "cluster-resources/pods/shop.json", listed(pod("web", "a", spec())))
    assert len(Cluster.from_snapshot(tmp_path).list("Pod", "shop")) == 1


def test_masked_addresses_change_no_answer() -> None:
    """Support bundles mask IP addresses like this, and where a Pod goes does not depend on them."""
    nodes, web = [node("a"), node("b")], app("web", ["a"], spec())
    for each in nodes:
        each["status"]["addresses"] = [{"type": "InternalIP", "address": "***HIDDEN***"}]
    web[-1]["status"] |= {"hostIP": "***HIDDEN***", "podIP": "***HIDDEN***", "podIPs": [{"ip": "***HIDDEN***"}]}
    assert [move["to"] for move in whatif.drain(load(*nodes, *web), "a").moved] == ["b"]


def test_a_pod_status_without_its_qos_class_changes_no_answer() -> None:
    """Cleaned and hand-written dumps are accepted, and the class follows from the spec."""
    web = app("web", ["a"], spec())
    del web[-1]["status"]["qosClass"]
    assert [move["to"] for move in whatif.drain(load(node("a"), node("b"), *web), "a").moved] == ["b"]


def test_a_definition_with_shortened_conditions_loads() -> None:
    """It is established, whatever its conditions' messages say."""
    kites = definition("Kite")
    for condition in kites["status"]["conditions"]:
        del condition["message"]
    assert load(node("a"), kites).list("Kite") == []


def test_lists_without_a_kind_take_it_from_their_file(tmp_path):
    bare = [{key: each[key] for key in ("metadata", "spec", "status")} for each in (node("a"), pod("web", "a", spec()))]
    write(tmp_path / "cluster-resources/nodes.json", {"items": bare[:1]})
    write(tmp_path / "cluster-resources/pods/shop.json", bare[1:])
    write(tmp_path / "cluster-resources/pods-errors.json", ["forbidden"])
    assert len(Cluster.from_snapshot(tmp_path).list("Pod", "shop")) == 1


def test_a_must_gather_folder_loads_unless_a_file_of_objects_is_damaged(tmp_path):
    web = pod("web", "a", spec())
    web["status"]["podIP"] = "MASK"
    files = {
        "cluster-scoped-resources/core/nodes/a.yaml": yaml.dump(node("a")),
        "namespaces/shop/core/pods.yaml": yaml.dump(listed() | {"kind": "PodList", "items": [web]}).replace("MASK", "***HIDDEN***"),
        "etcd_info/endpoint_health.json": "Error: context deadline exceeded: {",
        "version.yaml": "apiVersion: troubleshoot.sh/v1beta2\nkind: SupportBundle\nspec: {}\n",
    }
    for name, text in files.items():
        write(tmp_path / name, None).write_text(text)
    assert len(Cluster.from_snapshot(tmp_path).list("Pod", "shop")) == 1
    (tmp_path / "namespaces/shop/core/pods.yaml").write_text(yaml.dump(listed(web) | {"items": [web]}).partition("kind: List")[0])
    with pytest.raises(SnapshotError, match="truncated"):
        Cluster.from_snapshot(tmp_path)


def test_deeply_nested_lists_are_refused(tmp_path):
    (tmp_path / "dump.json").write_text("[" * 1000 + json.dumps(node("a")) + "]" * 1000)
    for source in (tmp_path / "dump.json", tmp_path):
        with pytest.raises(SnapshotError, match="nested too deeply"):
            Cluster.from_snapshot(source)


def ask_all(cluster, name):
    wanted = manifest("new", 3, spec("2"))
    pools = [{"name": "all", "price": 1, "selector": HOST, "allocatable": {"cpu": 4, "memory": "16Gi"}}]
    return [
        whatif.capacity(cluster, wanted), whatif.drain(cluster, name, rolling=1), whatif.outage(cluster, name),
        whatif.plan(cluster, pools=pools, simulations=0),
    ]  # fmt: skip


@pytest.mark.parametrize("name", ["k3s", "kurl-longhorn"])
@pytest.mark.slow
def test_a_real_bundle_stays_as_it_is_and_answers(name):
    cluster = Cluster.from_snapshot(external(f"inputs/dumps/{name}-support-bundle.tar.gz"))
    before = cluster.list("Pod")
    assert cluster.run_for("1h").list("Pod") == before
    room, drain, outage, plan = ask_all(cluster, cluster.list("Node")[0]["metadata"]["name"])
    assert room.message and drain.moved and outage.harmful and plan.kept


@cache
def varied_dump():
    free = {"storageClassName": "disks", "capacity": "30Gi", "nodeTopology": {"matchLabels": {HOST: "a"}}}
    pool = {"name": "a", "generation": 1, "resourceSliceCount": 1}
    devices = {"driver": "gpu", "nodeName": "a", "pool": pool, "devices": [{"name": "0"}]}
    more = [
        *storage("ab", HOST, storageCapacity=True), obj("storage.k8s.io/v1", "CSIStorageCapacity", "a", "default", **free),
        obj("resource.k8s.io/v1", "ResourceSlice", "a", spec=devices), *local_volume(HOST, "b"), definition("Kite"),
    ]  # fmt: skip
    return [*real_dump(), *more]


def paths_in(value, path=()):
    for item in value if isinstance(value, list) else ():
        yield from paths_in(item, path)
    for key, item in value.items() if isinstance(value, dict) else ():
        yield from [(*path, key), *paths_in(item, (*path, key))]


@cache
def fields():
    return sorted({path for each in varied_dump() for path in paths_in(each, (each["kind"],)) if path[1:] not in [("kind",)]})


def without(value, path):
    if isinstance(value, list):
        return [without(item, path) for item in value]
    if not isinstance(value, dict) or path[0] not in value:
        return value
    return {**value, path[0]: without(value[path[0]], path[1:])} if path[1:] else {key: value[key] for key in value if key != path[0]}


def answers_or_refuses(dropped):
    objects = varied_dump()
    for kind, *path in dropped:
        objects = [without(each, path) if each["kind"] == kind else each for each in objects]
    try:
        cluster = Cluster.from_snapshot(objects)
    except SnapshotError as error:
        return "\n" not in str(error)
    return all(answer.as_dict()["summary"] for answer in ask_all(cluster, "a"))


@settings(max_examples=12, deadline=None, phases=[Phase.generate])
@given(st.randoms(use_true_random=True))
@pytest.mark.slow
def test_a_dump_without_some_fields_gives_an_answer_or_a_clear_error(draw):
    assert answers_or_refuses(draw.sample(fields(), 5) + draw.sample([path for path in fields() if path[1] == "status"], 15))


@pytest.mark.slow
def test_container_statuses_without_names_give_an_answer():
    assert answers_or_refuses([("Pod", "status", "containerStatuses", field) for field in ("name", "resources")])


@pytest.mark.slow
def test_a_deployment_gets_the_stripped_labels_of_its_template_back():
    path = ("spec", "template", "metadata", "labels", "app")
    objects = [without(each, path) if each["kind"] == "Deployment" else each for each in varied_dump()]
    assert Cluster.from_snapshot(objects).get("Deployment", "web")["spec"]["template"]["metadata"]["labels"] == {"app": "web"}
    assert answers_or_refuses([("Deployment", *path)])


@pytest.mark.slow
def test_stripped_labels_in_both_templates_start_no_rollout():
    cluster = Cluster(nodes=2)
    cluster.apply(builders.deployment("web", 2))
    cluster.run_until_converged()
    path = ("spec", "template", "metadata", "labels", "app")
    objects = [without(each, path) for kind in ("Deployment", "ReplicaSet") for each in cluster.list(kind)]
    loaded = Cluster.from_snapshot([*cluster.list("Node"), *objects, *cluster.list("Pod")], hold=False)
    assert len(loaded.run_for("30s").list("ReplicaSet")) == 1


@pytest.mark.parametrize("is_stripped", [False, True])
def test_a_template_without_the_labels_of_a_selectors_expression_is_named(is_stripped):
    deployment = builders.deployment("web", 0)
    deployment["spec"]["selector"] = {"matchExpressions": [{"key": "app", "operator": "Exists"}]}
    if is_stripped:
        deployment = without(deployment, ("spec", "template", "metadata", "labels"))
    cluster = Cluster.from_snapshot([*Cluster(nodes=1).list("Node"), deployment])
    assert any("may not converge: Deployment default/web" in str(each) for each in cluster.warnings) == is_stripped
