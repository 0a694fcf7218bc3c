"""Scenarios with several objects of each kind, which therefore overflow a cache of one entry. Each returns a digest of its results."""

import hashlib
import json

import kubesim
from kubesim import Cluster
from kubesim.testing import builders
from tests.api.test_content_cache import DEFINITION
from tests.studies.modes import general_loop

NAMES = ("a", "b", "c")
ZONE = "topology.kubernetes.io/zone"


def workload(kind, name, **pod_fields):
    obj = builders.deployment(name, 2, image=f"{name}:1") | {"kind": kind}
    obj["spec"]["template"]["spec"].update(pod_fields)
    if kind == "DaemonSet":
        del obj["spec"]["replicas"]
    return obj


def reserve_for_absent_pods(cluster, name):
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu"}}
    spec = {"devices": {"requests": [request]}}
    cluster.apply({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": name}, "spec": spec})
    result = {"request": "gpu", "driver": "gpu.example.com", "pool": "pool", "device": name}
    pods = [{"resource": "pods", "name": f"{name}-{each}", "uid": f"uid-{name}-{each}"} for each in NAMES]
    status = {"allocation": {"devices": {"results": [result]}}, "reservedFor": pods}
    cluster.patch("ResourceClaim", name, {"status": status}, patch_type="merge", subresource="status")


def mass_deletion(**options):
    cluster = Cluster(nodes=3, seed=1, **options)
    owners = [workload(kind, f"{kind.lower()}-{name}") for kind in ("Deployment", "StatefulSet", "DaemonSet") for name in NAMES]
    owners += [builders.service(f"deployment-{name}") for name in NAMES]
    cluster.apply(owners)
    cluster.run_until_converged()
    for owner in owners:
        cluster.delete(owner["kind"], owner["metadata"]["name"])
    for name in NAMES:
        reserve_for_absent_pods(cluster, name)
    cluster.run_until_converged()
    assert cluster.list("Pod") == []
    assert not any("reservedFor" in claim["status"] for claim in cluster.list("ResourceClaim"))
    return cluster.digest


def pod_rules(name):
    """Return the fields of several Pod specs, each with another rule for the scheduler."""
    selector = {"matchLabels": {"app": name}}
    apart = {"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}]}
    spread = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}
    return [
        {"affinity": {"podAntiAffinity": apart}},
        {"topologySpreadConstraints": [spread]},
        {"nodeSelector": {ZONE: "a"}, "tolerations": [{"key": name, "operator": "Exists"}]},
    ]


def preemptions():
    cluster = Cluster(nodes=[builders.node(f"node-{index}", cpu="4", labels={ZONE: NAMES[index % 3]}) for index in range(6)], seed=2)
    for priority, level in enumerate(NAMES):
        cluster.apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": level}, "value": priority})
        for index in range(6):
            name = f"{level}-{index}"
            obj = workload("Deployment", name, priorityClassName=level, **pod_rules(name)[index % 3])
            obj["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": f"{800 + 200 * index}m"}}
            cluster.apply(obj)
        cluster.run_for("1m")
    assert any(event["reason"] == "Preempted" for event in cluster.list("Event"))
    return cluster.digest


def custom_kinds_in_two_versions():
    """The clusters take turns, so each evicts what the other has cached for the process."""
    clusters = [Cluster(nodes=2, seed=3), Cluster(nodes=2, seed=3, kubernetes_version="1.34")]
    for name in NAMES:
        for cluster in clusters:
            cluster.apply(DEFINITION.replace("example.com", f"{name}.example.com").replace("7001", f"700{ord(name)}"))
            cluster.run_for("1s")
            cluster.apply({"apiVersion": f"{name}.example.com/v1", "kind": "Cache", "metadata": {"name": name}, "size": 1})
            cluster.apply(workload("Deployment", name), builders.service(name))
            cluster.run_for("5s")
    return " ".join(cluster.digest for cluster in clusters)


def replay(**options):
    jobs = [{"arrival": number, "duration": 30, "cpu": 3 + number % 5, "priority": number % 3} for number in range(40)]
    pods = list(kubesim.replay(jobs, 2, **options).pods)
    return hashlib.sha256(json.dumps(pods, default=str).encode()).hexdigest()


def replay_in_general_loop():
    with general_loop():
        return replay()


OVERFLOWS = {
    "mass-deletion": mass_deletion,
    "mass-deletion-ha": lambda: mass_deletion(control_planes=3),
    "preemptions": preemptions,
    "custom-kinds": custom_kinds_in_two_versions,
    "replay": replay,
    "replay-general": replay_in_general_loop,
    "replay-cluster": lambda: replay(mode="cluster"),
}
