"""One comparison gives every verdict: the sentence, the JSON and the exit status agree, and match what brute force finds."""

import io
import json
import re
import tempfile
from contextlib import redirect_stdout
from itertools import combinations
from pathlib import Path

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import Cluster, whatif
from kubesim.cli.main import main
from tests.whatif.dumps import (
    BORN,
    POOLS,
    app,
    budget,
    listed,
    load,
    manifest,
    namespace,
    node,
    obj,
    pod,
    spec,
    storage,
    warns,
    workload,
    write,
)
from tests.whatif.test_upgrades import webhook

pytestmark = pytest.mark.slow

# How the first line of each command says that all is well.
FINE = {
    "drain": r"is not blocked|passes the budgets|^(\d+) of \1 nodes",
    "outage": r"does no harm|Everything recovers",
    "capacity": r"^(?!.*(\d required|is harmful))",
    "plan": r"^(?!.*(cannot run|cannot give))",
    "preflight": r": no problem",
}
QUESTIONS = [
    ["drain", "a"], ["drain", "a", "b", "--rolling", "1"], ["drain", "a", "--rolling", "0", "--strict"], ["drain", "--each", "node"],
    ["outage", "a"], ["outage", "--each", "node"], ["capacity", "new.json"], ["capacity", "new.json", "--at-least", "2"],
    ["plan", "new.json", "--pools", "pools.json"], ["preflight"], ["preflight", "new.json", "--strict"],
]  # fmt: skip


def daemons(nodes, cpu):
    body = workload({"app": "logs"}, 0, spec(cpu))
    del body["replicas"]
    status = dict.fromkeys(("currentNumberScheduled", "desiredNumberScheduled", "numberReady"), len(nodes))
    owner = obj("apps/v1", "DaemonSet", "logs", "shop", spec=body, status=status)
    return [owner, *(pod(f"logs-{on}", on, spec(cpu), {"app": "logs"}, owner) for on in nodes)]


def attached_disk():
    """A ReadWriteOnce claim whose volume attaches to one node, and a spec that mounts it."""
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "disks"}
    request = {"volumeName": "rules", "resources": {"requests": {"storage": "1Gi"}}}
    claim = obj("v1", "PersistentVolumeClaim", "rules", "shop", spec=common | request, status={"phase": "Bound"})
    claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    disk = {"capacity": {"storage": "1Gi"}, "csi": {"driver": "disks.example.com", "volumeHandle": "rules"}}
    disk["claimRef"] = {"namespace": "shop", "name": "rules", "uid": claim["metadata"]["uid"]}
    volume = obj("v1", "PersistentVolume", "rules", spec=common | disk, status={"phase": "Bound"})
    mounted = spec("2500m", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "rules"}}])
    mounted["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    return [claim, volume, *storage("abc")], mounted


@st.composite
def clusters(draw):
    """Three nodes of 4 CPUs, on which each of two apps has at most one Pod a node."""
    objects = [namespace(), *map(node, "abc")]
    for name, sizes in (("web", ["1", "2"]), ("db", ["500m", "1500m"])):
        objects += app(name, draw(st.sampled_from(["a", "ab", "bc", "abc"])), spec(draw(st.sampled_from(sizes))))
    if draw(st.booleans()):
        objects[-1]["metadata"]["finalizers"] = ["example.com/hold"]
    extras = [daemons("abc", "400m"), [pod("bare", "a", spec("100m"))], [webhook("guard", "pods/eviction")]]
    extras += [[budget("web", maxUnavailable=draw(st.integers(0, 1)))]]
    return objects + [each for extra in extras if draw(st.booleans()) for each in extra]


manifests = st.builds(manifest, st.sampled_from(["web", "new"]), st.integers(1, 5), st.builds(spec, st.sampled_from(["1", "2", "3", "5"])))


@settings(max_examples=20, deadline=None, phases=[Phase.generate])
@given(clusters(), manifests, st.sampled_from(QUESTIONS), st.sampled_from(["1.34", "1.37"]))
def test_the_sentence_the_json_and_the_exit_status_agree(objects, new, question, version):
    files = {"dump.json": listed(*objects), "new.json": new, "pools.json": {"pools": [{"name": "main", "price": 1, "max": 4}]}}
    with tempfile.TemporaryDirectory() as folder, redirect_stdout(io.StringIO()) as output:
        paths = {name: str(write(Path(folder, name), content)) for name, content in files.items()}
        status = main([paths.get(word, word) for word in (*question, "--from", "dump.json", "--json", "--kubernetes-version", version)])
    answer = json.loads(output.getvalue())
    assert status == answer["harmful"] == any(each["harmful"] for each in answer["findings"])
    assert bool(re.search(FINE[question[0]], answer["summary"])) == (status == 0)
    assert answer["kubernetes_version"] == version
    for each in answer.get("scenarios", [answer]):
        assert not any(map(each.get, ("blocked", "terminating", "returned", "pending", "degraded", "unplaceable"))) or status
    if question[0] == "capacity":
        stops_rollout = bool(answer["running"]) and any(each["kind"] == "pending" and each["harmful"] for each in answer["findings"])
        assert status == (answer["fits"] < answer["required"] or stops_rollout)


def runs_completely(cluster):
    """Whether every Deployment has exactly its replicas, all ready and up to date, once nothing more happens."""
    cluster.run_for("10m")
    deployments = cluster.list("Deployment")
    return all(each["status"].get("readyReplicas") == each["status"]["replicas"] == each["spec"]["replicas"] for each in deployments)


@settings(max_examples=10, deadline=None, phases=[Phase.generate])
@given(clusters(), manifests)
def test_capacity_agrees_with_applying_the_manifest(objects, new):
    def runs_with(name, replicas):
        cluster = load(*objects)
        cluster.apply(manifest(name, replicas, new["spec"]["template"]["spec"]))
        return runs_completely(cluster)

    answer = whatif.capacity(load(*objects), new)
    assert answer.harmful != runs_with(new["metadata"]["name"], new["spec"]["replicas"])
    assert (not answer.fits or runs_with("probe", answer.fits)) and not runs_with("probe", answer.fits + 1)


@settings(max_examples=5, deadline=None, phases=[Phase.generate])
@given(clusters(), st.none() | manifests)
def test_a_plan_costs_what_the_cheapest_set_of_nodes_that_runs_everything_does(objects, new):
    objects = [each for each in objects if each["metadata"]["name"] != "bare" and each["kind"] != "PodDisruptionBudget"]

    def runs_on(kept, added):
        cluster = load(*objects)
        cluster.add_nodes([node(f"new-{number}") for number in range(added)])
        cluster.run_for("1m").apply(new or [])
        cluster.run_for("10m")
        for name in sorted(set("abc") - set(kept)):
            cluster.cordon(name)
        for name in sorted(set("abc") - set(kept)):
            cluster.drain(name)
        # A Deployment may also become complete by taking the room of a DaemonSet's Pod.
        return runs_completely(cluster) and all(each["spec"].get("nodeName") for each in cluster.list("Pod"))

    answer = whatif.plan(load(*objects), new or [], pools=[{"name": "main", "price": 1, "max": 5}])
    choices = [(kept, 0) for size in (1, 2, 3) for kept in combinations("abc", size)] + [("abc", 1), ("abc", 2)]
    cheapest = next((len(kept) + added for kept, added in choices if runs_on(kept, added)), None)
    assert answer.harmful if cheapest is None else (answer.harmful, answer.cost) == (False, cheapest)


def test_room_for_the_further_replicas_is_not_enough_if_the_running_ones_grow():
    cluster = load(namespace(), *map(node, "abc"), *daemons("abc", "400m"), *app("web", "ab", spec("1")))
    answer = whatif.capacity(cluster, manifest("web", 4, spec("2")))
    assert (answer.fits, answer.required, answer.harmful) == (3, 2, True)
    cluster.apply(manifest("web", 4, spec("2")))
    assert not runs_completely(cluster)


def test_a_daemon_that_a_replacement_displaces_is_harm():
    urgent = app("api", "ab", spec("1900m", priorityClassName="urgent", priority=1000))
    answer = whatif.drain(load(namespace(), node("a"), node("b"), *daemons("ab", "500m"), *urgent), "a")
    assert (answer.pending, answer.harmful) == ({"shop/DaemonSet/logs": 1}, True) and "is harmful" in answer.summary


def test_a_daemon_of_a_lost_node_is_not_missed_but_a_workload_without_a_service_is():
    deployment, owner, _, worker = app("worker", "a", spec())
    cluster = load(namespace(), *map(node, "abc"), *daemons("abc", "100m"), deployment, owner, worker)
    assert not whatif.outage(cluster, "b").harmful
    (finding,) = whatif.outage(cluster, "a").findings
    assert (finding.kind, finding.subject) == ("down", "shop/Deployment/worker") and 50 < finding.seconds < 70


def test_pods_that_already_wait_take_a_surge_node_and_are_no_harm_themselves():
    waiting = app("batch", "a", spec("3"))
    del waiting[-1]["spec"]["nodeName"]
    waiting[-1]["status"] = {"phase": "Pending"}
    tainted = node("c", taints=[{"key": "x", "effect": "NoSchedule"}])
    cluster = load(namespace(), node("a"), node("b"), tainted, *app("web", "ab", spec("3")), *waiting)
    assert whatif.drain(cluster, "a", rolling=1).pending == {"shop/Deployment/web": 1}
    assert not whatif.drain(cluster, "c").harmful


@pytest.mark.parametrize(("deadline", "ends"), [("2026-03-01T08:00:20Z", True), ("2026-03-01T07:00:00Z", False)])
def test_a_pod_that_the_dump_shows_terminating_holds_a_drain_only_if_it_is_overdue(deadline, ends):
    leaving = pod("old", "a", spec())
    leaving["metadata"] |= {"deletionTimestamp": deadline, "deletionGracePeriodSeconds": 30}
    answer = whatif.drain(load(namespace(), node("a"), leaving), "a")
    assert answer.harmful != ends and ("never ends" in answer.summary) != ends


@pytest.mark.parametrize("finalizers", [[], ["example.com/hold"]])
@pytest.mark.parametrize(("deadline", "ends"), [("2026-03-01T08:00:20Z", True), ("2026-03-01T07:00:00Z", False)])
def test_a_pod_that_the_dump_shows_terminating_keeps_its_room_only_if_it_is_overdue(deadline, ends, finalizers):
    leaving = pod("old", "b", spec("3"))
    leaving["metadata"] |= {"deletionTimestamp": deadline, "deletionGracePeriodSeconds": 30, "finalizers": finalizers}
    cluster = load(namespace(), node("a"), node("b"), leaving, *app("web", "a", spec("3")))
    answer = whatif.drain(cluster, "a")
    assert bool(answer.pending) != ends
    assert any("keep their resources" in each for each in answer.warnings) != ends
    assert whatif.capacity(cluster, manifest("new", 1, spec("3"))).fits == ends
    assert cluster.get("Pod", "old", "shop")


def test_a_pod_that_is_bound_but_cannot_start_does_not_count():
    objects, mounted = attached_disk()
    cluster = load(namespace(), *map(node, "abc"), *objects, *app("ruler", "a", mounted))
    room = whatif.capacity(cluster, manifest("ruler", 3, mounted))
    assert (room.fits, room.harmful) == (0, True) and "Multi-Attach" in room.message
    assert "Multi-Attach" in whatif.plan(cluster, manifest("ruler", 3, mounted), pools=POOLS).unplaceable["shop/Deployment/ruler"]


def test_only_a_workload_that_changes_needs_room_for_a_rollout():
    cluster = load(namespace(), node("a"), *app("api", "a", spec("3")))
    assert not whatif.capacity(cluster, manifest("api", 1, spec("3"))).harmful
    changed = whatif.capacity(cluster, manifest("api", 1, spec("2")))
    assert (changed.required, changed.findings[0].kind) == (1, "rollout") and "1 rollout stuck" in changed.summary


def test_a_plan_names_rollouts_without_room_and_another_architecture():
    nodes = [node(name, {"kubernetes.io/arch": "amd64"}) for name in "abc"]
    cluster = load(namespace(), *nodes, *app("api", "ab", spec("3")), *app("small", "a", spec("100m")))
    assert list(whatif.plan(cluster, pools=POOLS).stuck_rollouts) == ["shop/Deployment/api"]
    arm = {"name": "cheap", "price": 0.5, "allocatable": {"cpu": 4, "memory": "16Gi"}, "labels": {"kubernetes.io/arch": "arm64"}}
    assert "images for arm64" in whatif.plan(cluster, manifest("api", 4, spec("3")), pools=[*POOLS["pools"], arm]).unchecked
    assert not whatif.plan(cluster, manifest("api", 4, spec("3")), pools=POOLS).unchecked


@pytest.mark.parametrize(("created", "is_condition"), [("2025-01-01T00:00:00Z", False), ("2026-03-02T00:00:00Z", True), (None, False)])
def test_a_webhook_for_pods_is_a_condition_only_if_it_is_younger_than_they_are(created, is_condition):
    hook = webhook("identity", "pods")
    hook["metadata"] = {"name": "identity"} | ({"creationTimestamp": created} if created else {})
    cluster = load(namespace(), *map(node, "ab"), *app("web", "ab", spec()), hook)
    answer = whatif.drain(cluster, each="node")
    assert answer.summary.startswith("2 of 2 nodes can be drained.") and bool(answer.unchecked) == is_condition
    assert not whatif.drain(cluster, "a", trust=["identity"], strict=True).harmful


def test_the_operator_of_a_blocking_budget_is_named():
    owned = budget("db", minAvailable=1)
    owned["metadata"]["ownerReferences"] = [{"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "1"}]
    cluster = load(namespace(), node("a"), node("b"), *app("db", "a", spec()), owned)
    for answer in (whatif.drain(cluster, "a"), whatif.preflight(cluster)):
        assert answer.harmful and "controller of Database shop/db" in answer.summary and warns(answer, "may lift the budget shop/db")


@pytest.mark.parametrize(("own_node", "recovers"), [("a", False), ("b", True)])
def test_an_autoscaler_launches_nothing_while_its_own_pod_is_pending(own_node, recovers):
    full = {"a": "3500m", "b": "3"}[own_node]
    objects = [*app("cluster-autoscaler", own_node, spec()), *app("api", "a", spec("2")), *app("web", "b", spec(full))]
    cluster = Cluster.from_snapshot([namespace(), node("a"), node("b"), *objects], autoscaler="cluster-autoscaler")
    assert (whatif.outage(cluster, "a").scenarios[0].services["shop/api"] is not None) == recovers


def test_what_kubesim_cannot_read_is_a_condition():
    unknown = obj("scheduling.k8s.io/v1", "FutureGroup", "x", "shop", spec={"since": BORN})
    assert "cannot read" in whatif.drain(load(namespace(), node("a"), unknown), "a").summary
