"""A loaded cluster stays as it was, and reacts as the real one would."""

import json
from functools import cache

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import Cluster, ManifestError, whatif
from kubesim.snapshot.redaction import redact
from tests.snapshot.objects import budget, daemon_set, deployment, dump, job, node, obj, placements, pod, service, stateful_set

pytestmark = pytest.mark.slow

PARTIAL = {
    "everything": (),
    "nodes and pods": ("Node", "Pod"),
    "no replica sets": ("Node", "Pod", "Deployment", "PodDisruptionBudget", "PersistentVolumeClaim"),
    "all": ("Node", "Pod", "Service", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob", "HorizontalPodAutoscaler"),
}
SPREAD = {"maxSkew": 9, "topologyKey": "pool", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}, "matchLabelKeys": ["app"]}


@cache
def busy_cluster():
    """Pods in every state. All but those of the DaemonSet are on node a; node c is down."""
    cluster = Cluster([node(name, labels={"pool": pool}) for name, pool in zip("abcd", "xxxy")], start_time="2031-01-01T00:00:00Z")
    cluster.cordon("b", "c", "d")
    secret = [{"name": "s", "secret": {"secretName": "s", "items": [{"key": "k", "path": "k"}]}}]
    term = {"matchExpressions": [{"key": "pool", "operator": "In", "values": ["x"]}]}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    cluster.apply(
        obj("v1", "Secret", "s", data={"k": "eA=="}), obj("v1", "ServiceAccount", "app"),
        obj("scheduling.k8s.io/v1", "PriorityClass", "high", value=7),
        deployment("web", 3, volumes=secret, serviceAccountName="app", priorityClassName="high", topologySpreadConstraints=[SPREAD]),
        service("web"), budget("web", maxUnavailable=1), stateful_set("db", 2),
        obj("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec={"scaleTargetRef": target, "maxReplicas": 9}),
        daemon_set("logs", affinity={"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}),
        job("done"), job("long", annotations={"kubesim.dev/run-for": "1h"}), deployment("huge", 1, cpu="99"),
        obj("batch/v1", "CronJob", "tick", spec={"schedule": "* * * * *", "jobTemplate": {"spec": job("tick")["spec"]}}),
        pod("crashing", annotations={"kubesim.dev/crash-loop": "always 1s"}), pod("slow", annotations={"kubesim.dev/start-delay": "1h"}),
        pod("leaving", annotations={"kubesim.dev/stop-delay": "never"}),
    )  # fmt: skip
    cluster.add_static_pod("a", pod("proxy"))
    cluster.run_for("30s").fail_node("c")
    cluster.uncordon("b", "c", "d")
    cluster.run_for("2m").delete("Pod", "leaving")
    return cluster.run_for("1s")


def real_dump(*kinds):
    """Without the annotations that told the simulated containers how to behave."""
    return json.loads(json.dumps(dump(busy_cluster(), *kinds)).replace('"kubesim.dev/', '"example.com/'))


def states(pods):
    return {each["metadata"]["uid"]: (each["metadata"]["creationTimestamp"], each["spec"], each["status"]) for each in pods}


def named(objects, kind, prefix=""):
    return [each for each in objects if each["kind"] == kind and each["metadata"]["name"].startswith(prefix)]


@pytest.mark.parametrize("form", PARTIAL)
def test_left_alone_nothing_changes(form):
    objects = real_dump(*PARTIAL[form])
    cluster = Cluster.from_snapshot(objects, debug=True)
    assert cluster.now.startswith("2031-01-01T00:02")
    cluster.run_until_converged().run_for("3h")
    assert states(cluster.list("Pod")) == states(named(objects, "Pod"))
    assert [each["status"]["conditions"] for each in cluster.list("Node")] == [n["status"]["conditions"] for n in named(objects, "Node")]
    assert len(cluster.list("StorageClass")) == 1


@pytest.mark.parametrize("form", PARTIAL)
def test_evicted_pods_are_replaced_and_nothing_rolls_out(form):
    cluster = Cluster.from_snapshot(real_dump(*PARTIAL[form]), debug=True)
    answer = whatif.drain(cluster, "a")
    workloads = sorted(move["workload"].removeprefix("default/") for move in answer.moved)
    assert workloads == ["Deployment/web"] * 3 + ["Job/long"] + ["StatefulSet/db"] * 2
    assert (answer.blocked, answer.pending, answer.degraded, answer.lost) == ({}, {}, {}, ["default/crashing", "default/slow"])
    before = states(cluster.list("Pod"))
    cluster.add_nodes([node("e", labels={"pool": "x"}), node("f", labels={"pool": "y"})])
    cluster.inject("crash", component="kube-controller-manager", duration="1s")  # the new one reconciles everything
    after = states(cluster.run_for("25s").list("Pod"))  # until just before the next Job of the CronJob
    assert before.keys() <= after.keys()
    assert [spec["nodeName"] for uid, (_, spec, _) in after.items() if uid not in before] == ["e"]


def test_a_cleaned_and_edited_dump_can_be_drained():
    objects = real_dump()
    for each in objects:
        del each["metadata"]["uid"], each["metadata"]["creationTimestamp"]
    for each in named(objects, "Pod", "db"):
        del each["spec"]["containers"][0]["resources"]  # its qosClass no longer matches
    answer = whatif.drain(Cluster.from_snapshot(objects), "a")
    assert (len(answer.moved), answer.reasons) == (6, {})


def test_without_hold_jobs_and_terminations_go_on():
    cluster = Cluster.from_snapshot(real_dump(), hold=False).run_until("Job long complete").run_for("5s")
    assert "leaving" not in placements(cluster)


def test_nodes_reboot_and_mirror_pods_come_back():
    cluster = Cluster.from_snapshot(real_dump("Node", "Pod"))
    cluster.delete("Pod", "proxy-a")
    cluster.run_for("5s").fail_node("a")
    cluster.restore_node("a"), cluster.restore_node("c")
    cluster.run_until("Node c Ready").run_until_converged()
    assert cluster.get("Pod", "proxy-a")["status"]["containerStatuses"][0]["restartCount"] == 1
    assert "leaving" not in placements(cluster)


@pytest.mark.parametrize("cidr", ["dumped", None, "fd00::/64"])
def test_new_pods_and_services_get_free_addresses(cidr):
    objects = json.loads(json.dumps(real_dump(*PARTIAL["all"])))
    for number, each in enumerate(named(objects, "Service")):
        each["spec"] |= {"clusterIP": f"172.20.{number * 200}.1", "clusterIPs": [f"172.20.{number * 200}.1"]}
    for each in named(objects, "Node") if cidr != "dumped" else ():
        each["spec"] |= {"podCIDR": cidr, "podCIDRs": cidr and [cidr]}
    cluster = Cluster.from_snapshot(objects, nodes=1)
    assert cluster.apply(service("new"), deployment("new", 20))[0]["spec"]["clusterIP"].startswith("172.20.")
    pods = [each for each in cluster.run_until("Deployment new available").list("Pod") if each["status"]["phase"] == "Running"]
    assert len({each["status"]["podIP"] for each in pods}) == len({each["metadata"]["uid"] for each in pods}) == len(pods)
    with pytest.raises(ManifestError, match="already allocated"):
        cluster.apply(obj("v1", "Service", "clash", spec={"clusterIP": "172.20.200.1", "ports": [{"port": 1}]}))


def test_other_versions_and_webhooks_are_warnings():
    objects = real_dump()
    for each in (*named(objects, "DaemonSet"), *(each["data"] for each in named(objects, "ControllerRevision"))):
        each["spec"]["template"]["metadata"]["creationTimestamp"] = None
        each["spec"]["template"]["spec"]["futureField"] = True
    rules = [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]}]
    hook = {"name": "a.b.c", "clientConfig": {"service": {"name": "web", "namespace": "default"}}, "rules": rules}
    objects += [
        obj("scheduling.k8s.io/v1beta1", "PriorityClass", "old", value=1),
        obj("policy/v1beta1", "PodSecurityPolicy", "old"),
        obj("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "guard", webhooks=[hook]),
        obj("apiregistration.k8s.io/v1", "APIService", "v1beta1.metrics.k8s.io", spec={"service": hook["clientConfig"]["service"]}),
    ]
    cluster = Cluster.from_snapshot(objects)
    for words in ("PriorityClass (scheduling", "PodSecurityPolicy (", "PodSpec.futureField", "repeated: guard", "out: v1beta1"):
        assert sum(words in str(warning) for warning in cluster.warnings) == 1
    before = states(cluster.list("Pod", selector="app"))
    for kind, name in (("DaemonSet", "logs"), ("StatefulSet", "db")):
        cluster.patch(kind, name, {"spec": {"minReadySeconds": 1}})
    assert states(cluster.run_for("10m").list("Pod", selector="app")) == before
    assert len(cluster.list("ControllerRevision")) == 2


def test_a_budget_over_pods_of_a_custom_controller_paces_the_drain():
    objects = real_dump("Node", "Pod", "PodDisruptionBudget")
    for each in named(objects, "Pod", "web"):
        each["metadata"]["ownerReferences"][0] |= {"apiVersion": "apps.kruise.io/v1alpha1", "kind": "CloneSet", "name": "web"}
    answer = whatif.drain(Cluster.from_snapshot(objects), "a")
    assert not answer.blocked and [move["workload"] for move in answer.moved].count("default/CloneSet/web") == 3
    assert whatif.drain(Cluster.from_snapshot(objects, replace_pods=False), "a").blocked_by == ["default/web"]


def test_replacements_have_the_injected_sidecars():
    objects = real_dump()
    for each in named(objects, "Pod", "web"):
        each["spec"]["containers"].append({"name": "mesh", "image": "mesh:1", "resources": {"requests": {"cpu": "2"}}})
    answer = whatif.drain(Cluster.from_snapshot(objects), "a")
    assert answer.pending == {"default/Deployment/web": 1}


def test_blanked_env_values_do_not_roll_a_deployment_back():
    origin, web = Cluster(1), deployment("web", 2)
    for value in "12":
        web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "VERSION", "value": value}]
        origin.apply(web)
        origin.run_for("1m")
    objects = dump(origin)
    for each in objects:
        redact(each)
    cluster = Cluster.from_snapshot(objects)
    cluster.patch("Deployment", "web", {"spec": {"replicas": 3}})
    assert placements(origin).keys() < placements(cluster.run_until_converged()).keys()


WORKLOADS = [deployment, stateful_set, *(lambda name, _, make=make, **fields: make(name, **fields) for make in (daemon_set, job, pod))]
SPECS = [
    {},
    {"nodeSelector": {"kubernetes.io/hostname": "node-2"}},
    {"priorityClassName": "system-cluster-critical"},
    {"initContainers": [{"name": "init", "image": "init:1"}, {"name": "side", "image": "side:1", "restartPolicy": "Always"}]},
    {"annotations": {"kubesim.dev/ready-after": "never"}},
    {"volumes": [{"name": "v", "configMap": {"name": "absent"}}]},
]
GENERATED = st.tuples(st.sampled_from(WORKLOADS), st.integers(0, 5), st.sampled_from(["100m", "3", "7"]), st.sampled_from(SPECS))


@settings(max_examples=20, deadline=None, phases=[Phase.generate])
@given(st.integers(2, 4), st.lists(GENERATED, min_size=1, max_size=6), st.sampled_from(list(PARTIAL.values())), st.booleans())
def test_dump_then_load_of_a_converged_cluster_moves_no_pod(nodes, workloads, kinds, loses_node):
    origin = Cluster(nodes)
    origin.apply(make(f"w{index}", replicas, cpu=cpu, **spec) for index, (make, replicas, cpu, spec) in enumerate(workloads))
    origin.run_until_converged()
    if loses_node:
        origin.fail_node("node-1")
    loaded = Cluster.from_snapshot(dump(origin.run_until_converged(), *kinds)).run_for("20m")
    before, after = ({uid: (spec, status["phase"]) for uid, (_, spec, status) in states(c.list("Pod")).items()} for c in (origin, loaded))
    assert after == before


@pytest.mark.parametrize("taints", [[], [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}]])
def test_a_node_whose_evictions_are_still_to_come_is_warned_of(taints, tmp_path):
    nodes = Cluster(nodes=2).list("Node")
    nodes[0]["spec"]["taints"], nodes[0]["status"]["conditions"] = taints, [{"type": "Ready", "status": "False"}]
    (tmp_path / "dump.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": nodes}))
    assert any("NoExecute" in str(each) for each in Cluster.from_snapshot(tmp_path / "dump.json").warnings) == (not taints)


@pytest.mark.parametrize("lacks_volume", [False, True])
def test_a_warning_names_a_stateful_set_that_stalls_on_a_pod_without_its_volume(lacks_volume):
    original = Cluster(nodes=1)
    original.apply(stateful_set("db", 1))
    dumped_pod = original.run_until_converged().get("Pod", "db-0")
    if lacks_volume:
        dumped_pod = {**dumped_pod, "spec": {"nodeName": "node-1", "containers": [{"name": "db", "image": "db"}]}}
    cluster = Cluster.from_snapshot([*original.list("Node"), *original.list("StatefulSet"), dumped_pod])
    cluster.scale("StatefulSet", "db", 2)
    assert len(cluster.run_for("1m").list("Pod")) == (1 if lacks_volume else 2)
    assert any("until it is deleted: default/db" in str(each) for each in cluster.warnings) == lacks_volume
