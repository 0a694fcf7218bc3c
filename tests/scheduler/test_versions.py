"""What the scheduler does differently in other versions of Kubernetes: recorded cases, and the features together in a cluster."""

import gzip
import json
import random
from collections import Counter
from pathlib import Path

import pytest

from kubesim import Cluster, SchedulingEngine
from kubesim.api.release import configure_release
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.scheduler.scenarios import ignored_fields, run_scenario
from tests.scheduler.builders import node, pod

RECORDED = gzip.decompress((Path(__file__).parents[1] / "recordings/versions/cases.jsonl.gz").read_bytes()).splitlines()
CASES = {case["name"]: case for case in map(json.loads, RECORDED)}
INSTANT = Latencies(sandbox_ns=(0, 0), start_ns=(0, 0), resolve_ns=(0, 0), stop_ns=(0, 0))
GPU, DRIVER = "example.com/gpu", "gpu.example.com"
GROUPS = {"kubernetes_version": "1.37", "feature_gates": {"GenericWorkload": True}}


def placed(cluster):
    found = {}
    for each in cluster.list("Pod"):
        if each["spec"].get("nodeName"):
            found.setdefault(each["metadata"]["labels"]["app"], []).append(each["spec"]["nodeName"])
    return {app: sorted(nodes) for app, nodes in found.items()}


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_placements_are_those_of_the_real_scheduler(name):
    case = CASES[name]
    model = DefaultModel(latencies=INSTANT, images={"trace:1": Image(size_bytes=0)})
    with Cluster(nodes=case["nodes"], kubernetes_version=case["version"], feature_gates=case["featureGates"], model=model) as cluster:
        for step in case["steps"]:
            cluster.apply(*step["create"])
            if case["family"] != "gang-topology":
                assert placed(cluster.run_for("10s")) == step["placed"]
        names_topology = any("schedulingConstraints" in str(warning) for warning in cluster.warnings)
    assert names_topology == (case["family"] == "gang-topology")


def device_object(kind, name, **spec):
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def gpu_slice(name, count):
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    return device_object("ResourceSlice", name, driver=DRIVER, nodeName=name, pool=pool, devices=[{"name": f"g{i}"} for i in range(count)])


def manifest(name, cpu="100m", gpus=0, resource=GPU, app="", **spec):
    made = pod(name, cpu, extra={resource: str(gpus) if gpus else ""}, labels={"app": app or name}, **spec)
    resources = made["spec"]["containers"][0]["resources"]
    resources["limits"] = {resource: str(gpus)} if gpus else {}
    del made["status"], made["metadata"]["uid"]
    return made


def priority_class(value):
    return {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": f"p{value}"}, "value": value}


def gang(name, size, cpu, priority, min_count=0, **spec):
    spec |= {"schedulingPolicy": {"gang": {"minCount": min_count or size}}, "priorityClassName": f"p{priority}"}
    group = {"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup", "metadata": {"name": name}, "spec": spec}
    fields = {"schedulingGroup": {"podGroupName": name}, "priorityClassName": f"p{priority}"}
    return [priority_class(priority), group, *(manifest(f"{name}-{index}", cpu, app=name, **fields) for index in range(size))]


GPU_CLASS = device_object("DeviceClass", "gpu", extendedResourceName=GPU)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"debug": True}, {"kubernetes_version": "1.37", "control_planes": 2}])
def test_devices_and_device_plugins_serve_one_resource_and_take_it_back(options):
    nodes = [node("devices", extra={GPU: "0"}), node("plugin", extra={GPU: "1"}), node("none")]
    with Cluster(nodes=nodes, **options) as cluster:
        cluster.apply(*(manifest(f"p{index}", gpus=1, app="train") for index in range(4)))
        assert placed(cluster.run_for("40s")) == {"train": ["plugin"]}
        cluster.apply(GPU_CLASS, gpu_slice("devices", 2))
        assert placed(cluster.run_for("20s")) == {"train": ["devices", "devices", "plugin"]}
        with_claim = [each for each in cluster.list("Pod") if "extendedResourceClaimStatus" in each["status"]]
        assert [each["status"]["phase"] for each in with_claim] == ["Running", "Running"]
        cluster.delete("Pod", with_claim[0]["metadata"]["name"])
        assert placed(cluster.run_for("1m")) == {"train": ["devices", "devices", "plugin"]}
        assert len(cluster.list("ResourceClaim")) == 2


@pytest.mark.parametrize("options", [{"kubernetes_version": "1.37"}, {"feature_gates": {"DRADeviceTaintRules": True}}])
def test_a_taint_rule_in_its_beta_version_applies(options):
    rule = device_object("DeviceTaintRule", "repair", deviceSelector={"pool": "a"}, taint={"key": "repair", "effect": "NoSchedule"})
    with Cluster(nodes=[node("a"), node("b")], **options) as cluster:
        cluster.apply(GPU_CLASS, gpu_slice("a", 1), gpu_slice("b", 1), rule | {"apiVersion": "resource.k8s.io/v1beta2"})
        cluster.apply(*(manifest(f"p{index}", gpus=1, app="train") for index in range(2)))
        assert placed(cluster.run_for("20s")) == {"train": ["b"]}
        assert any("v1beta2 is applied as v1" in str(each) for each in cluster.warnings)


@pytest.mark.slow
@pytest.mark.parametrize(("named", "devices"), [(True, 0), (False, 0), (False, 1)])
def test_karpenter_says_that_it_does_not_count_devices(named, devices):
    pools = [{"name": "gpu", "price": 1, "count": 1, "allocatable": {"cpu": 4, "memory": "16Gi"}}]
    with Cluster(autoscaler="karpenter", pools=pools) as cluster:
        cluster.apply(device_object("DeviceClass", "gpu"), gpu_slice("gpu-1", devices), manifest("plain"))
        assert not any("DeviceClass" in str(each) for each in cluster.run_for("1m").warnings)
        if named:
            cluster.apply(GPU_CLASS)
        cluster.apply(manifest("train", gpus=1, resource=GPU if named else "deviceclass.resource.kubernetes.io/gpu"))
        assert any("a DeviceClass serves are not counted" in str(each) for each in cluster.run_for("1m").warnings)
        assert ("train" in placed(cluster)) == bool(devices)
        assert not any("no pool can ever hold" in str(each) for each in cluster.warnings)


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
@pytest.mark.parametrize("devices", [0, 1])
def test_an_autoscaler_says_why_a_pod_with_a_claim_gets_no_node(autoscaler, devices):
    pools = [{"name": "gpu", "price": 1, "count": 1, "allocatable": {"cpu": 4, "memory": "16Gi"}}]
    requests = [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]
    claim = device_object("ResourceClaim", "gpu") | {"spec": {"devices": {"requests": requests}}}
    pod = manifest("train")
    pod["spec"]["resourceClaims"] = [{"name": "gpu", "resourceClaimName": "gpu"}]
    with Cluster(autoscaler=autoscaler, pools=pools) as cluster:
        cluster.apply(device_object("DeviceClass", "gpu"), gpu_slice("gpu-1", devices), claim, pod)
        cause = "ResourceClaims is ignored" if autoscaler == "karpenter" else "has no ResourceSlices"
        has_warned = any(cause in each for each in cluster.run_for("1m").warnings)
        assert ("train" in placed(cluster)) == bool(devices)
        assert not any("no pool can ever hold" in str(each) for each in cluster.warnings)
        assert has_warned != bool(devices)


def test_a_finished_pod_gives_its_devices_back():
    spec = manifest("job", gpus=2, resource="deviceclass.resource.kubernetes.io/gpu", restartPolicy="Never")["spec"]
    spec["containers"][0]["command"] = ["sleep", "10"]
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "job"}}
    job["spec"] = {"completions": 3, "parallelism": 3, "template": {"spec": spec}}
    with Cluster(nodes=[node("a")]) as cluster:
        cluster.apply(GPU_CLASS, gpu_slice("a", 3), job)
        assert cluster.run_for("8s").get("Job", "job")["status"]["ready"] == 1
        assert cluster.run_for("3m").get("Job", "job")["status"]["succeeded"] == 3
        assert cluster.list("ResourceClaim") == []


def test_a_pod_with_devices_keeps_off_the_room_of_a_nominated_pod():
    engine = SchedulingEngine()
    engine.add_node(node("a", cpu="4"))
    engine.set_object("deviceclasses", GPU_CLASS)
    engine.set_object("resourceslices", gpu_slice("a", 1))
    engine.nominate(pod("nominated", "3", priority=5), "a")
    assert "Insufficient cpu" in engine.schedule(manifest("large", "2", gpus=1)).message
    assert engine.schedule(manifest("small", "1", gpus=1)).node_name == "a"


@pytest.mark.slow
@pytest.mark.parametrize(("version", "count"), [("1.35", 0), ("1.36", 2)])
def test_an_engine_counts_devices_through_trials_copies_and_removals(version, count):
    engine = SchedulingEngine(kubernetes_version=version)
    engine.add_node(node("a"))
    engine.set_object("deviceclasses", GPU_CLASS)
    engine.set_object("resourceslices", gpu_slice("a", 5))
    train = manifest("train", gpus=1, initContainers=[{"name": "init", "resources": {"requests": {GPU: "2"}}}])
    for _ in range(2):
        with engine.trial() as trial:
            assert trial.copies(train).total() == count
    engine.schedule(train)
    with engine.copy().trial() as trial:
        assert trial.copies(train).total() == max(count - 1, 0)
    assert engine.overcommitted() == []
    engine.check()
    engine.remove_pod(train)
    with engine.trial() as trial:
        assert trial.copies(train).total() == count


def test_a_pod_waits_until_the_rule_that_taints_its_devices_is_deleted():
    rule = device_object("DeviceTaintRule", "repair", deviceSelector={"pool": "a"}, taint={"key": "a.io/repair", "effect": "NoSchedule"})
    without_selector = device_object("DeviceTaintRule", "nothing", taint=rule["spec"]["taint"])
    with Cluster(nodes=[node("a")], kubernetes_version="1.37") as cluster:
        cluster.apply(GPU_CLASS, gpu_slice("a", 1), rule, without_selector, manifest("train", gpus=1))
        assert placed(cluster.run_for("20s")) == {}
        cluster.delete("DeviceTaintRule", "repair")
        assert placed(cluster.run_for("20s")) == {"train": ["a"]}


@pytest.mark.slow
@pytest.mark.parametrize(("selector", "launches"), [({"driver": DRIVER}, 0), ({"pool": "a"}, 1)])
def test_an_autoscaler_launches_a_node_only_if_no_rule_taints_its_devices(selector, launches):
    rule = device_object("DeviceTaintRule", "repair", deviceSelector=selector, taint={"key": "a.io/repair", "effect": "NoSchedule"})
    claim = device_object("ResourceClaim", "gpu", devices={"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]})
    train = manifest("train", resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}])
    with Cluster(nodes=[node("a")], kubernetes_version="1.37") as source:
        source.apply(GPU_CLASS, gpu_slice("a", 1), rule, claim, manifest("web"))
        source.run_for("10s")
        dump = [each for kind in ("Node", "Pod", "DeviceClass", "ResourceSlice", "DeviceTaintRule") for each in source.list(kind)]
    with Cluster.from_snapshot(dump, autoscaler="cluster-autoscaler") as cluster:
        cluster.apply(claim, train)
        assert len(placed(cluster.run_for("5m")).get("train", ())) == launches
        assert [change.action for change in cluster.autoscaler.history.changes].count("launched") == launches


def test_a_scenario_has_taint_rules_and_groups():
    rule = device_object("DeviceTaintRule", "repair", deviceSelector={"pool": "a"}, taint={"key": "a.io/repair", "effect": "NoSchedule"})
    priority, group, member = gang("g", 1, "1", 1)
    group["spec"]["schedulingPolicy"] = {"basic": {}}
    scenario = {"id": "one", "nodes": [node("a")], "pending": [member, manifest("train", gpus=1)], "priorityClasses": [priority]}
    scenario |= {"podGroups": [group], "deviceClasses": [GPU_CLASS], "resourceSlices": [gpu_slice("a", 1)], "deviceTaintRules": [rule]}
    answer = run_scenario(scenario, configure_release(**GROUPS))
    assert [each["result"] for each in answer["pods"]] == ["scheduled", "unschedulable"]
    assert "a gang stay gated" in ignored_fields(scenario)[0]


@pytest.mark.parametrize(("mode", "survivors"), [("all", 0), ("single", 1)])
def test_one_pod_preempts_a_whole_group_only_if_the_group_says_so(mode, survivors):
    with Cluster(nodes=[node("a"), node("b")], **GROUPS) as cluster:
        cluster.apply(*gang("low", 2, "3", 1, disruptionMode={mode: {}}))
        cluster.run_for("20s").apply(priority_class(2), manifest("urgent", "3", priorityClassName="p2"))
        after = placed(cluster.run_for("2m"))
    assert (len(after["urgent"]), len(after.get("low", ()))) == (1, survivors)


def test_a_gang_evicts_from_other_nodes_only_the_pods_that_its_anti_affinity_selects():
    *prerequisites, member = gang("train", 1, "3", 1)
    term = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "noisy"}}}
    member["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    with Cluster(nodes=[node("large", labels={"rack": "1"}), node("small", cpu="1", labels={"rack": "1"})], **GROUPS) as cluster:
        cluster.apply(manifest("noisy", nodeName="small"), manifest("quiet", nodeName="small"))
        cluster.run_for("20s").apply(*prerequisites, member)
        assert sorted(placed(cluster.run_for("2m"))) == ["quiet", "train"]


def test_a_pod_with_another_priority_than_its_group_waits_and_says_why():
    *prerequisites, member = gang("train", 1, "1", 1)
    del member["spec"]["priorityClassName"]
    with Cluster(nodes=1, **GROUPS) as cluster:
        cluster.apply(*prerequisites, member)
        assert placed(cluster.run_for("20s")) == {}
        assert "the same priority as the pod group's" in str(cluster.summary()["waits"])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_gangs_are_never_left_in_part_and_evict_only_to_run(seed):
    rng = random.Random(seed)
    sizes = {}
    with Cluster(nodes=[node(name, cpu=str(rng.randint(4, 8))) for name in "abc"], seed=seed, debug=True, **GROUPS) as cluster:
        for number in range(7):
            name, before = f"g{number}", Counter({app: len(nodes) for app, nodes in placed(cluster).items()})
            sizes[name] = rng.randint(1, 4)
            cluster.apply(*gang(name, sizes[name], str(rng.randint(1, 4)), rng.randint(1, 4), disruptionMode={"all": {}}))
            after = Counter({app: len(nodes) for app, nodes in placed(cluster.run_for("3m")).items()})
            assert all(count == sizes[app] for app, count in after.items())
            assert name in after or not before - after
            cluster.parts.scheduler.engine.check()


def volume_config(*points):
    shape = [{"utilization": utilization, "score": score} for utilization, score in points]
    profile = {"pluginConfig": [{"name": "VolumeBinding", "args": {"shape": shape}}]}
    return {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "profiles": [profile]}


@pytest.mark.parametrize(("config", "scores"), [(None, [50, 88]), (volume_config((0, 0), (100, 10)), [50, 12])])
def test_a_shape_turns_the_used_part_of_a_volume_into_its_score(config, scores):
    engine = SchedulingEngine(config, kubernetes_version="1.37")
    engine.set_object("storageclasses", {"metadata": {"name": "local"}, "volumeBindingMode": "WaitForFirstConsumer"})
    claim = {"storageClassName": "local", "resources": {"requests": {"storage": "1Gi"}}}
    engine.set_object("persistentvolumeclaims", {"metadata": {"name": "data", "namespace": "default"}, "spec": claim})
    for name, size in (("small", "2Gi"), ("large", "8Gi")):
        engine.add_node(node(name))
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [name]}]}
        spec = {"storageClassName": "local", "capacity": {"storage": size}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        engine.set_object("persistentvolumes", {"metadata": {"name": name}, "spec": spec, "status": {"phase": "Available"}})
    found = engine.explain(pod("db", "1", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]))["scores"]
    assert [found[name]["VolumeBinding"] for name in ("small", "large")] == scores


def test_an_invalid_shape_is_refused():
    with pytest.raises(ValueError, match=r"shape\[0\].score"):
        SchedulingEngine(volume_config((0, 11)), kubernetes_version="1.37")


@pytest.mark.parametrize(("version", "score"), [("1.35", 0), ("1.36", 100), ("1.37", 49)])
def test_image_volumes_count_by_version(version, score):
    engine = SchedulingEngine(kubernetes_version=version)
    engine.add_node(node("a", images={"model:1": 1000 * 2**20}))
    found = engine.explain(pod("serve", "1", volumes=[{"name": "model", "image": {"reference": "model:1"}}]))
    assert found["scores"]["a"]["ImageLocality"] == score
