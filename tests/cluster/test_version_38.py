"""What is new in Kubernetes 1.38, and 1.37's missing storage drivers. The expectations follow upstream's source, API types and manual."""

import pytest

from kubesim import ApiError, Cluster, ManifestError
from kubesim.cluster.reports.inspection import pending_causes
from kubesim.snapshot.redaction import redact
from kubesim.testing.builders import deployment

NODE = {"name": "only", "cpu": 10, "memory": "8Gi"}
BOTH = pytest.mark.parametrize("version", ["1.37", "1.38"])
DRA = "resource.k8s.io/v1"


def obj(api_version, kind, name, **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def pod(name, cpu="1", container=(), **spec):
    main = {"name": "main", "image": "app:1", "resources": {"requests": {"cpu": cpu}}, **dict(container)}
    return obj("v1", "Pod", name, spec={"containers": [main], **spec})


def by_name(cluster):
    return {each["metadata"]["name"]: each for each in cluster.list("Pod")}


def messages(cluster, reason):
    return [each["message"] for each in cluster.list("Event") if each["reason"] == reason]


# ---- StatefulSets


def stateful_set(image="db:1", replicas=3, strategy=None, **spec):
    template = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "main", "image": image}]}}
    fields = {"replicas": replicas, "selector": {"matchLabels": {"app": "db"}}, "template": template}
    return obj("apps/v1", "StatefulSet", "db", spec=fields | {"updateStrategy": strategy or {"type": "Recreate"}} | spec)


def images(cluster):
    return [each["spec"]["containers"][0]["image"] for _, each in sorted(by_name(cluster).items())]


@pytest.mark.parametrize("policy", ["OrderedReady", "Parallel"])
def test_recreate_waits_until_all_old_pods_are_gone(policy):
    def progress():
        return [(each["status"], each["message"]) for each in cluster.get("StatefulSet", "db")["status"].get("conditions", ())]

    cluster = Cluster(nodes=1, kubernetes_version="1.38")
    cluster.apply(stateful_set(podManagementPolicy=policy))
    cluster.run_until_converged().patch("Pod", "db-1", {"metadata": {"finalizers": ["example.com/hold"]}})
    assert progress() == []
    cluster.apply(stateful_set("db:2", podManagementPolicy=policy))
    assert images(cluster.run_for("5m")) == ["db:1"]
    assert progress() == [("True", "Deleting old revision pods")]
    cluster.patch("Pod", "db-1", {"metadata": {"finalizers": None}})
    cluster.run_for("100ms")
    assert progress() == [("True", "Waiting for new-revision pods to be created")]
    assert images(cluster.run_until_converged()) == ["db:2"] * 3
    assert progress() == [("False", "All pods recreated successfully")]


@pytest.mark.parametrize(
    ("version", "strategy", "message"),
    [
        ("1.37", {"type": "Recreate"}, "must be 'RollingUpdate' or 'OnDelete'"),
        ("1.38", {"type": "Other"}, "must be 'RollingUpdate', 'OnDelete', or 'Recreate'"),
        ("1.38", {"type": "Recreate", "rollingUpdate": {"partition": 1}}, "only allowed for updateStrategy 'RollingUpdate'"),
    ],
)
def test_a_strategy_is_validated(version, strategy, message):
    cluster = Cluster(nodes=1, kubernetes_version=version)
    with pytest.raises(ManifestError, match=message):
        cluster.apply(stateful_set(strategy=strategy))
    cluster.apply(stateful_set(strategy={"type": "OnDelete"}))
    with pytest.raises(ApiError, match=message):
        cluster.patch("StatefulSet", "db", {"spec": {"updateStrategy": strategy}})


def test_a_dumped_stateful_set_with_recreate_turns_its_gate_on():
    room = {"cpu": "8", "memory": "32Gi", "pods": "110"}
    node = obj("v1", "Node", "a", status={"capacity": room, "allocatable": room, "nodeInfo": {"kubeletVersion": "v1.37.0"}})
    with Cluster.from_snapshot([node, stateful_set()]) as cluster:
        cluster.scale("StatefulSet", "db", 2)
        assert images(cluster.run_until_converged()) == ["db:1"] * 2


@pytest.mark.parametrize(("gates", "pod_count"), [(None, 3), ("StatefulSetRecreateStrategy=false", 0)])
def test_a_stored_stateful_set_with_recreate_works_on_an_earlier_version(tmp_path, gates, pod_count):
    cluster = Cluster(nodes=1, kubernetes_version="1.38")
    cluster.apply(stateful_set())
    cluster.save(tmp_path / "saved.json")
    loaded = Cluster.load(tmp_path / "saved.json", kubernetes_version="1.37", feature_gates=gates)
    assert len(loaded.run_for("1m").list("Pod")) == pod_count


@BOTH
def test_max_unavailable_and_the_pods_below_the_partition(version):
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}
    cluster = Cluster(nodes=1, kubernetes_version=version)
    cluster.apply(stateful_set(strategy=strategy, podManagementPolicy="Parallel"))
    cluster.run_until_converged().patch("Pod", "db-0", {"metadata": {"finalizers": ["example.com/hold"]}})
    cluster.delete("Pod", "db-0")
    cluster.run_for("1m").apply(stateful_set("db:2", strategy=strategy, podManagementPolicy="Parallel"))
    assert images(cluster.run_for("5m")).count("db:2") == (2 if version == "1.38" else 0)


@BOTH
def test_a_parallel_set_scales_down_although_a_quota_refuses_its_pods(version):
    cluster = Cluster(nodes=1, kubernetes_version=version)
    cluster.apply(obj("v1", "ResourceQuota", "two", spec={"hard": {"pods": "2"}}))
    for start in (5, 0):
        cluster.apply(stateful_set(replicas=2, strategy={"type": "OnDelete"}, podManagementPolicy="Parallel", ordinals={"start": start}))
        cluster.run_for("5m")
    assert sorted(by_name(cluster)) == (["db-0", "db-1"] if version == "1.38" else ["db-5", "db-6"])


@BOTH
def test_an_ordinal_with_a_leading_zero(version):
    cluster = Cluster(nodes=1, kubernetes_version=version)
    stranger = pod("db-07")
    stranger["metadata"]["labels"] = {"app": "db"}
    cluster.apply(stranger, stateful_set(replicas=1, strategy={"type": "OnDelete"}))
    assert ("db-07" in by_name(cluster.run_for("2m"))) == (version == "1.38")


# ---- Deferred resizes


def full_node(version="1.38", policy="PreemptLowerPriority", **options):
    cluster = Cluster(nodes=[NODE], kubernetes_version=version, **options)
    cluster.apply(obj("scheduling.k8s.io/v1", "PriorityClass", "high", value=100, preemptionPolicy=policy))
    cluster.apply(obj("scheduling.k8s.io/v1", "PriorityClass", "middle", value=50))
    cluster.apply(pod("high", "2", priorityClassName="high"), pod("middle", "2", priorityClassName="middle"), pod("low", "5"))
    return cluster.run_until_converged()


def resize(cluster, name, cpu):
    cluster.patch("Pod", name, {"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}}, subresource="resize")


def applied_cpu(cluster):
    return {name: each["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] for name, each in by_name(cluster).items()}


def test_another_deferred_pod_counts_at_its_allocated_size():
    cluster = full_node()
    resize(cluster, "middle", "6")
    resize(cluster, "high", "6")
    assert applied_cpu(cluster.run_for("5m")) == {"high": "6", "middle": "2"}
    assert len(messages(cluster, "Preempted")) == 1
    found = "0/1 nodes are available: 1 Insufficient cpu. preemption: found potential victims for pod resize on node only, preempting 1"
    assert f"{found} victims" in messages(cluster, "FailedScheduling")


def test_nothing_more_is_preempted_while_a_victim_terminates():
    cluster = full_node()
    cluster.patch("Pod", "low", {"metadata": {"annotations": {"kubesim.dev/stop-delay": "25s"}}})
    resize(cluster, "high", "6")
    cluster.run_for("5s")
    resize(cluster, "high", "9")
    pods = by_name(cluster.run_for("5s"))
    assert [name for name, each in pods.items() if "deletionTimestamp" in each["metadata"]] == ["low"]
    assert "nominatedNodeName" not in pods["high"]["status"]
    assert applied_cpu(cluster.run_for("5m")) == {"high": "9"}


def test_a_node_can_disable_preemption_for_a_while():
    cluster = full_node()
    cluster.patch("Node", "only", {"spec": {"podPreemptionPolicy": {"disableResizePreemption": ["example.com/autoscaler"]}}})
    resize(cluster, "high", "6")
    assert applied_cpu(cluster.run_for("10m")) == {"high": "2", "middle": "2", "low": "5"}
    assert "1 node had resize preemption disabled" in messages(cluster, "FailedScheduling")[0]
    cluster.patch("Node", "only", {"spec": {"podPreemptionPolicy": None}})
    assert applied_cpu(cluster.run_for("1m")) == {"high": "6", "middle": "2"}


def without_plugin(name):
    profile = {"schedulerName": "default-scheduler", "plugins": {"multiPoint": {"disabled": [{"name": name}]}}}
    header = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    return {"scheduler_config": header | {"profiles": [profile]}}


@pytest.mark.parametrize(
    "options", [{"version": "1.37"}, {"policy": "Never"}, without_plugin("DeferredPodScheduling"), without_plugin("DefaultPreemption")]
)
def test_a_resize_that_may_not_preempt_stays_deferred(options):
    cluster = full_node(**options)
    resize(cluster, "high", "6")
    assert applied_cpu(cluster.run_for("10m")) == {"high": "2", "middle": "2", "low": "5"}


def test_a_resize_preempts_nobody_in_vain():
    cluster = full_node()
    resize(cluster, "middle", "9")
    assert applied_cpu(cluster.run_for("10m")) == {"high": "2", "middle": "2", "low": "5"}


def test_a_new_scheduler_takes_over_a_deferred_resize():
    cluster = full_node()
    fault = cluster.crash("kube-scheduler")
    resize(cluster, "high", "6")
    cluster.run_for("1m").heal(fault)
    assert applied_cpu(cluster.run_for("2m")) == {"high": "6", "middle": "2"}


def test_the_scheduler_marks_a_deferred_resize_that_fits_until_the_kubelet_accepts_it():
    def types():
        return [each["type"] for each in cluster.get("Pod", "high")["status"]["conditions"]]

    cluster = full_node(policy="Never")
    resize(cluster, "high", "6")
    fault = cluster.run_for("1s").inject("partition", node="only")
    cluster.delete("Pod", "low", gracePeriodSeconds=0)
    cluster.run_for("5s")
    assert "SchedulerEvaluationCompleted" in types()
    cluster.heal(fault)
    assert applied_cpu(cluster.run_for("1m"))["high"] == "6"
    assert "SchedulerEvaluationCompleted" not in types()


def test_only_an_empty_dir_in_memory_can_be_resized():
    def set_limit(name):
        cluster.patch("Pod", "a", {"spec": {"volumes": [{"name": name, "emptyDir": {"sizeLimit": "2Gi"}}]}}, subresource="resize")

    cluster = Cluster(nodes=1, kubernetes_version="1.38")
    volumes = [{"name": "ram", "emptyDir": {"medium": "Memory", "sizeLimit": "1Gi"}}, {"name": "disk", "emptyDir": {"sizeLimit": "1Gi"}}]
    cluster.apply(pod("a", volumes=volumes))
    cluster.run_until_converged()
    set_limit("ram")
    assert cluster.run_until_converged().get("Pod", "a")["spec"]["volumes"][0]["emptyDir"]["sizeLimit"] == "2Gi"
    with pytest.raises(ApiError, match="only mutable for memory-backed"):
        set_limit("disk")


# ---- Placement


@BOTH
@pytest.mark.parametrize("action", ["DoNotSchedule", "ScheduleAnyway"])
def test_an_empty_selector_in_a_spread_constraint(version, action):
    cluster = Cluster(nodes=[NODE | {"name": "crowded"}, NODE | {"name": "busy"}], kubernetes_version=version)
    cluster.apply(pod("large", "5", nodeName="busy"), *(pod(f"small-{index}", "1m", nodeName="crowded") for index in range(4)))
    constraint = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": action, "labelSelector": {}}
    cluster.run_until_converged().apply(pod("new", topologySpreadConstraints=[constraint]))
    assert cluster.run_until_converged().get("Pod", "new")["spec"]["nodeName"] == ("busy" if version == "1.38" else "crowded")


@BOTH
def test_an_empty_selector_in_a_budget_during_preemption(version):
    cluster = Cluster(nodes=[NODE], kubernetes_version=version)
    cluster.apply(obj("v1", "Namespace", "other"), obj("scheduling.k8s.io/v1", "PriorityClass", "high", value=100))
    cluster.apply(pod("older", "4") | {"metadata": {"name": "older", "namespace": "other"}})
    cluster.run_for("1m").apply(
        pod("guarded", "4"), obj("policy/v1", "PodDisruptionBudget", "all", spec={"minAvailable": 1, "selector": {}})
    )
    cluster.run_for("1m").apply(pod("new", "4", priorityClassName="high"))
    assert ("guarded" in by_name(cluster.run_for("2m"))) == (version == "1.38")


@BOTH
def test_pod_level_requests_count_for_the_score(version):
    cluster = Cluster(
        nodes=[{"name": "small", "cpu": 4, "memory": "4Gi"}, {"name": "large", "cpu": 64, "memory": "64Gi"}], kubernetes_version=version
    )
    cluster.apply(pod("first", nodeName="large", container={"resources": {"requests": {"cpu": "16", "memory": "16Gi"}}}))
    cluster.run_until_converged().apply(pod("new", container={"resources": {}}, resources={"requests": {"cpu": "3", "memory": "3Gi"}}))
    assert cluster.run_until_converged().get("Pod", "new")["spec"]["nodeName"] == ("large" if version == "1.38" else "small")


def test_a_pod_waits_until_a_node_gains_its_driver():
    cluster = Cluster(nodes=[NODE], kubernetes_version="1.37")
    storage = "storage.k8s.io/v1"
    cluster.apply(obj(storage, "CSIDriver", "disk.example.com", spec={"preventPodSchedulingIfMissing": True}))
    cluster.apply(
        obj(storage, "CSINode", "only", spec={"drivers": []}), obj(storage, "StorageClass", "disk", provisioner="disk.example.com")
    )
    claim = {"storageClassName": "disk", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    cluster.apply(obj("v1", "PersistentVolumeClaim", "data", spec=claim))
    cluster.apply(pod("a", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]))
    [condition] = cluster.run_for("1m").get("Pod", "a")["status"]["conditions"]
    assert "1 disk.example.com CSI driver is not installed on the node" in condition["message"]
    assert "lacks that driver in its CSINode" in pending_causes(cluster.parts, cluster.get("Pod", "a"))[0].offers
    cluster.patch("CSINode", "only", {"spec": {"drivers": [{"name": "disk.example.com", "nodeID": "1"}]}})
    assert cluster.run_for("15s").get("Pod", "a")["spec"]["nodeName"] == "only"


def test_a_selector_and_a_constraint_read_lists():
    attributes = [{"numa": {"ints": numa}, "api": {"versions": ["1.0.0"]}} for numa in ([0, 1], [1, 2], [0, 2], [1])]
    devices = [{"name": f"d{index}", "attributes": each} for index, each in enumerate(attributes)]
    spec = {"driver": "gpu.example.com", "pool": {"name": "a", "resourceSliceCount": 1}, "nodeName": "only", "devices": devices}
    selector = {"cel": {"expression": 'device.attributes["gpu.example.com"].api.includes(semver("1.0.0"))'}}
    request = {"name": "gpus", "exactly": {"deviceClassName": "gpu", "count": 3, "selectors": [selector]}}
    claim = {"devices": {"requests": [request], "constraints": [{"matchAttribute": "gpu.example.com/numa"}]}}
    cluster = Cluster(nodes=[NODE], kubernetes_version="1.38")
    cluster.apply(
        obj(DRA, "DeviceClass", "gpu", spec={}), obj(DRA, "ResourceSlice", "a", spec=spec), obj(DRA, "ResourceClaim", "a", spec=claim)
    )
    cluster.apply(pod("a", resourceClaims=[{"name": "a", "resourceClaimName": "a"}]))
    results = cluster.run_for("1m").get("ResourceClaim", "a")["status"]["allocation"]["devices"]["results"]
    assert [each["device"] for each in results] == ["d0", "d1", "d3"]  # the first three overlap only in pairs


# ---- Other controllers, and fields


@BOTH
def test_a_pod_wakes_the_budget_that_it_has_left(version):
    cluster = Cluster(nodes=1, kubernetes_version=version)
    budget = obj("policy/v1", "PodDisruptionBudget", "web", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}})
    cluster.apply(pod("a") | {"metadata": {"name": "a", "labels": {"app": "web"}}}, budget)
    cluster.run_until_converged().patch("Pod", "a", {"metadata": {"labels": {"app": "other"}}})
    assert cluster.run_for("1s").get("PodDisruptionBudget", "web")["status"]["currentHealthy"] == (0 if version == "1.38" else 1)


@BOTH
def test_an_autoscaler_and_the_overhead_of_a_pod(version):
    web = deployment("web", 1)
    web["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/usage-cpu": "500m"}
    web["spec"]["template"]["spec"] |= {"runtimeClassName": "vm", "resources": {"requests": {"cpu": "1"}}}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    cluster = Cluster(nodes=1, kubernetes_version=version)
    cluster.apply(obj("node.k8s.io/v1", "RuntimeClass", "vm", handler="vm", overhead={"podFixed": {"cpu": "1"}}), web)
    cluster.apply(obj("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec={"scaleTargetRef": target, "maxReplicas": 1}))
    [metric] = cluster.run_for("10m").get("HorizontalPodAutoscaler", "web")["status"]["currentMetrics"]
    assert metric["resource"]["current"]["averageUtilization"] == (50 if version == "1.38" else 25)


def probing(**handler):
    return pod("a", container={"livenessProbe": handler})


def stopping(signal, **spec):
    return pod("a", container={"lifecycle": {"stopSignal": signal}}, **spec)


def slice_with(attribute):
    devices = [{"name": "a", "attributes": {"a": attribute}}]
    return obj(
        DRA,
        "ResourceSlice",
        "a",
        spec={"driver": "a.b", "pool": {"name": "a", "resourceSliceCount": 1}, "allNodes": True, "devices": devices},
    )


def rule_with(**selector):
    return obj(DRA, "DeviceTaintRule", "a", spec={"deviceSelector": selector, "taint": {"key": "a", "effect": "NoSchedule"}})


def node_with(*owners):
    return obj("v1", "Node", "a", spec={"podPreemptionPolicy": {"disableResizePreemption": list(owners)}})


def mounting(**source):
    return pod("a", volumes=[{"name": "a", **source}])


@pytest.mark.parametrize(
    ("valid", "invalid", "message"),
    [
        (stopping("SIGUSR1", os={"name": "linux"}), stopping("SIGUSR1"), "empty `spec.os.name`"),
        (stopping("SIGKILL", os={"name": "windows"}), stopping("SIGUSR1", os={"name": "windows"}), "Unsupported value"),
        (probing(httpGet={"port": 1, "protocol": "HTTP2"}), probing(httpGet={"port": 1, "protocol": "HTTP2", "scheme": "HTTPS"}), "H2C"),
        (probing(grpc={"port": 1, "mode": "TLS"}), probing(grpc={"port": 1, "mode": "SSL"}), "Unsupported value"),
        (mounting(emptyDir={"mode": 0o1777}), mounting(emptyDir={"mode": 0o2000}), "01777"),
        (mounting(configMap={"name": "a", "defaultUser": 1}), mounting(configMap={"name": "a", "defaultUser": -1}), "defaultUser"),
        (slice_with({"ints": list(range(48))}), slice_with({"ints": list(range(49))}), "must not exceed 48"),
        (slice_with({"versions": ["1.0.0"]}), slice_with({"versions": ["1.0"]}), r"versions\[0\]"),
        (rule_with(all=True), rule_with(all=True, pool="a"), "may not be set when all is set"),
        (node_with("example.com/a"), node_with("example.com/a", "example.com/a"), "Duplicate"),
    ],
)
def test_the_new_fields_are_validated(valid, invalid, message):
    cluster = Cluster(nodes=0, kubernetes_version="1.38")
    with pytest.raises(ManifestError, match=message):
        cluster.apply(invalid)
    cluster.apply(valid)
    assert not cluster.warnings


def test_an_earlier_version_lacks_the_new_fields():
    with pytest.raises(ManifestError, match=r"1\.37 does not have this field"):
        Cluster(nodes=0, kubernetes_version="1.37").apply(rule_with(all=True))


def test_a_dump_keeps_the_policy_of_a_node():
    node = node_with("example.com/a")
    redact(node)
    assert node == node_with("example.com/a")
