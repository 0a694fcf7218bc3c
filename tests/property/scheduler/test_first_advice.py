"""The first advice for a Pending Pod is the one that helps.

A workload runs in a cluster with ordinary pools: workers, a tainted control plane, tainted GPU nodes and a cordoned node. One mistake is
planted in its manifest or in the cluster. The claims are:

1. The first cause names that mistake, and no other cause blocks the Pod.
2. After its hint has been followed, by one who reads only that cause, the Pod runs.
"""

import re
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.api.resources import amount_of
from kubesim.scheduler.pending import blocking_first
from kubesim.testing import builders
from tests.scheduler.random_clusters import HOST, REQUIRED, ZONE
from tests.snapshot.objects import obj

pytestmark = pytest.mark.slow

GPU = "nvidia.com/gpu"
REQUESTS = "spec.containers[].resources.requests"
TOLERATIONS = "spec.tolerations"
WEB_PODS = {"labelSelector": {"matchLabels": {"app": "web"}}}


def taint(key):
    return {"key": key, "effect": "NoSchedule"}


class Scene:
    """``home`` has the nodes on which the workload is meant to run. Each ``plant_`` method returns the field and key of its mistake."""

    def __init__(self, seed, needs_gpu=False):
        self.rng = rng = Random(seed)
        self.version = rng.choice(["1.34", "1.36"])
        self.nodes = []
        self.others = []
        workers = self.add_pool("workers", rng.randint(1, 3), cpu=rng.choice("468"))
        gpus = self.add_pool("gpus", rng.randint(1, 3), "accelerator", cpu=rng.choice(["4", "32"]), **{GPU: "4"})
        self.add_pool("control", rng.choice([1, 3]), "node-role.kubernetes.io/control-plane", cpu=rng.choice("28"))
        self.workload = builders.deployment(cpu=rng.choice(["500m", "1", "3"]))
        self.spec = self.workload["spec"]["template"]["spec"]
        self.container = self.spec["containers"][0]
        self.home = workers
        if needs_gpu or rng.random() < 0.4:
            self.home = gpus
            self.container["resources"]["limits"] = {GPU: "1"}
            self.spec["tolerations"] = [taint("accelerator")]
        if rng.random() < 0.3:
            self.spec["nodeSelector"] = {"pool": self.home[0]["metadata"]["labels"]["pool"]}
        self.add_copy(rng.choice(workers + gpus), "cordoned")["spec"]["unschedulable"] = True
        rng.shuffle(self.nodes)

    def add_pool(self, name, count, *taints, **capacity):
        pool = [builders.node(f"{name}-{index}", labels={"pool": name, ZONE: "east"}, **capacity) for index in range(count)]
        for node in pool:
            node["spec"] = {"taints": list(map(taint, taints))}
        self.nodes += pool
        return pool

    def add_copy(self, node, name):
        self.nodes.append({**node, "metadata": {**node["metadata"], "name": name}, "spec": dict(node["spec"])})
        return self.nodes[-1]

    def occupy_home(self, **fields):
        pods = [builders.pod(f"old-{index}", nodeName=node["metadata"]["name"], **fields) for index, node in enumerate(self.home)]
        self.others += pods
        return pods

    def pod_and_causes(self):
        cluster = Cluster(self.nodes, kubernetes_version=self.version)
        cluster.apply([*self.others, self.workload])
        cluster.run_for("20s")
        (pod,) = cluster.list("Pod", label_selector="app=web")
        causes = [cause for wait in cluster.waits() for cause in wait.causes]
        assert cluster.explanation(pod["metadata"]["name"]).causes() == causes
        return pod, causes

    def runs(self):
        pod, _ = self.pod_and_causes()
        return pod["status"]["phase"] == "Running"

    def plant_wrong_toleration(self):
        self.spec["tolerations"] = self.rng.choice([[], [taint("acelerator")], [taint("accelerator") | {"value": "yes"}]])
        return TOLERATIONS, "accelerator"

    def plant_new_taint(self):
        key = self.rng.choice(["aa", "zz"])
        for node in self.home:
            node["spec"]["taints"] = [*node["spec"]["taints"], taint(key)]
        return TOLERATIONS, key

    def plant_cordon(self):
        for node in self.home:
            node["spec"]["unschedulable"] = True
        return TOLERATIONS, "node.kubernetes.io/unschedulable"

    def plant_wrong_selector(self):
        key = self.rng.choice(["pool", "disk", ZONE])
        self.spec.setdefault("nodeSelector", {})[key] = "typo"
        return "spec.nodeSelector", key

    def plant_runtime_class(self):
        self.others.append(obj("node.k8s.io/v1", "RuntimeClass", "boxed", handler="runsc", scheduling={"nodeSelector": {"box": "yes"}}))
        self.spec["runtimeClassName"] = "boxed"
        return "spec.runtimeClassName", "box"

    def plant_large_request(self):
        resource, amount = self.rng.choice([("cpu", "500"), ("memory", "512Gi")])
        section = self.rng.choice(["requests", "limits"])
        holder = self.rng.choice(["containers[].", "initContainers[].", ""])
        del self.container["resources"]["requests"][resource]
        self.spec["initContainers"] = [{"name": "setup", "image": "setup"}]
        field = f"spec.{holder}resources.{section}"
        self.set_amount(field, resource, amount)
        return field, resource

    def plant_limit_range(self):
        self.others.append(obj("v1", "LimitRange", "large", spec={"limits": [{"type": "Container", "defaultRequest": {"cpu": "100"}}]}))
        del self.container["resources"]["requests"]["cpu"]
        return REQUESTS, "cpu"

    def plant_full_nodes(self):
        size = amount_of("cpu", self.home[0]["status"]["capacity"]["cpu"])
        self.occupy_home(cpu=f"{size - self.rng.choice([0, 200])}m")
        return REQUESTS, "cpu"

    def plant_taken_port(self):
        for spec in [self.spec, *(pod["spec"] for pod in self.occupy_home())]:
            spec["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
        return "spec.containers[].ports[].hostPort", "80"

    def plant_anti_affinity(self):
        self.occupy_home()
        self.spec["affinity"] = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, "labelSelector": {}}]}}
        return "spec.affinity", "podAntiAffinity"

    def plant_wrong_topology_key(self):
        self.spec["topologySpreadConstraints"] = [{"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule", **WEB_PODS}]
        return "spec.topologySpreadConstraints", "rack"

    def plant_missing_claim(self):
        self.spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        return "spec.volumes", "data"

    def set_amount(self, field, resource, amount):
        _, *lists, _, section = field.split(".")
        holder = self.spec[lists[0].removesuffix("[]")][0] if lists else self.spec
        holder.setdefault("resources", {}).setdefault(section, {})[resource] = amount

    def follow(self, cause):
        """Do what the hint says. A lower amount is the one that the cause calls free."""
        match cause.hint.replace(",", "").split():
            case ["tolerate", "the", "taint", name, *_]:
                self.spec.setdefault("tolerations", []).append(taint(name.removesuffix(":NoSchedule")))
            case ["add", "or", "uncordon", *_]:
                for node in self.nodes:
                    node["spec"].pop("unschedulable", None)
            case ["remove", "or", "correct", key, *_]:
                del self.spec["nodeSelector"][key]
            case ["use", "another", "class", *_]:
                del self.spec["runtimeClassName"]
            case ["lower", *_] | ["set", "a", "lower", *_]:
                self.set_amount(cause.field, cause.key, re.search(r"(?:free is|has) (\d[\w.]*)", cause.offers)[1])
            case ["add", "a", "node", *_]:
                self.add_copy(self.home[0], "fresh")
            case ["remove", "or", "change", port, *_]:
                self.container["ports"] = [each for each in self.container["ports"] if each["hostPort"] != int(port)]
            case ["make", "the", "rule", "preferred", *_]:
                rules = self.spec["affinity"][cause.key]
                rules[REQUIRED.replace("required", "preferred")] = [{"weight": 1, "podAffinityTerm": each} for each in rules.pop(REQUIRED)]
            case ["use", "ScheduleAnyway", *_]:
                self.spec["topologySpreadConstraints"][0]["whenUnsatisfiable"] = "ScheduleAnyway"
            case ["name", "a", "claim", *_, "create", name]:
                wanted = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
                self.others.append(obj("v1", "PersistentVolumeClaim", name, spec=wanted))
            case _:
                pytest.fail(f"unexpected advice: {cause.hint}")


@pytest.mark.parametrize("mistake", [name for name in vars(Scene) if name.startswith("plant_")])
@given(seed=st.integers(0, 2**32))
@settings(max_examples=4)
def test_the_first_advice_mends_a_planted_mistake(mistake, seed):
    scene = Scene(seed, needs_gpu=mistake == "plant_wrong_toleration")
    assert scene.runs()
    planted = getattr(scene, mistake)()
    _, causes = scene.pod_and_causes()
    first, *others = blocking_first(causes)
    assert (first.field, first.key) == planted
    assert not any(each.blocks for each in others)
    assert ("LimitRange large" in first.asks) == (mistake == "plant_limit_range")
    scene.follow(first)
    assert scene.runs()
