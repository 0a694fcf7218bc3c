"""Small clusters whose manifests depend on a few settings, each of which can be edited while the cluster runs.

A scene places its Pods without a random choice, and each of its settings shows in what ``go_on`` returns. The times of the looks avoid
those at which something happens, since an edited, a new and a loaded cluster differ by fractions of a second.
"""

from collections import Counter
from typing import ClassVar

from kubesim.api.conditions import is_true
from kubesim.api.meta import labels_of, name_of
from kubesim.testing import builders
from tests.autoscaler.objects import KARPENTER, node_pool, pool
from tests.snapshot.objects import obj

PROBE = {"httpGet": {"port": 80}, "periodSeconds": 5}


def pod(name, settings=None, container=None, **fields):
    """A Pod with ``kubesim.dev`` settings, and further fields of its container."""
    result = builders.pod(name, **fields)
    result["metadata"]["annotations"] = {f"kubesim.dev/{key}": value for key, value in (settings or {}).items()}
    result["spec"]["containers"][0] |= container or {}
    return result


def stateful_set(name, replicas, resources):
    """Its Pods are not replaced when its template changes, so they can be resized together with it."""
    result = builders.deployment(name, replicas, serviceName=name, updateStrategy={"type": "OnDelete"})
    result["spec"]["template"]["spec"]["containers"][0]["resources"] = resources
    return result | {"kind": "StatefulSet"}


def limited(**amounts):
    return {"requests": amounts, "limits": amounts}


class Workloads:
    """One node of 8 CPUs, with a Pod for each setting."""

    settings: ClassVar = {
        "web-cpu": [2, 1, 4],  # the Pod ``ballast`` has the rest of 6 CPUs, so a growth of ``web`` waits until that has shrunk
        "memory-limit": ["1Gi", "300Mi"],
        "pod-memory": ["2Gi", "500Mi"],
        "pod-cpu": ["500m", "300m"],
        "usage-memory": ["100Mi", "0s=100Mi,10m=2Gi"],
        "ready-after": ["100s", "400s", "never"],
        "probed-ready-after": ["400s", "100s", "never"],
        "live-for": ["1h", "200s"],
        "tier": ["a", "b"],
        "selected-tier": ["a", "b"],
        "capacity": [8, 16],
        "rack": ["a", "b"],
    }
    edit_after = "20s"

    def options(self):
        return {"nodes": 0}

    def objects(self, settings):
        node = builders.node("one", labels={"rack": settings["rack"]}, cpu=settings["capacity"])
        node["status"]["allocatable"] = {"cpu": "7500m"}
        once = {"restartPolicy": "Never"}
        leak = {"run-for": "never", "usage-memory": "0s=100Mi,10m=600Mi"}
        whole = pod("whole", {"usage-cpu": "400m"}, resources=limited(cpu=settings["pod-cpu"], memory=settings["pod-memory"]))
        whole["metadata"]["annotations"] |= {f"kubesim.dev/usage-memory.{name}": "0s=0,10m=600Mi" for name in ("main", "proxy")}
        whole["spec"]["containers"].append({"name": "proxy", "image": "proxy:1"})
        behavior = {"selector": {"matchLabels": {"tier": settings["selected-tier"]}}, "usageCpu": "70m"}
        return [
            node,
            obj("kubesim.dev/v1alpha1", "Behavior", "busy", spec=behavior),
            stateful_set("web", 1, limited(cpu=str(settings["web-cpu"]))),
            pod("ballast", cpu=str(6 - settings["web-cpu"])),
            pod("leaks", leak, {"resources": limited(memory=settings["memory-limit"])}, **once),
            pod("grows", {"run-for": "never", "usage-memory": settings["usage-memory"]}, {"resources": limited(memory="1Gi")}, **once),
            whole,
            pod("starts", {"ready-after": settings["ready-after"]}),
            pod("probed", {"ready-after": settings["probed-ready-after"]}, {"readinessProbe": PROBE}),
            pod("hangs", {"run-for": "never", "live-for": settings["live-for"]}, {"livenessProbe": PROBE}, **once),
            pod("labelled", labels={"tier": settings["tier"]}),
        ]

    def add_code(self, cluster):
        cluster.set_demand("StatefulSet", "web", cpu=3)

    def go_on(self, cluster):
        cluster.inject("cordon-node", selector="rack=a")
        return [self.look(cluster.run_for(wait)) for wait in ("2m", "3m", "5m")]

    def look(self, cluster):
        seen = {}
        for each in cluster.list("Pod"):
            status = each["status"]
            has_restarted = any(container["restartCount"] for container in status["containerStatuses"])
            resources = [status.get("resources"), *(container.get("resources") for container in status["containerStatuses"])]
            resizes = [condition["type"] for condition in status["conditions"] if "Resize" in condition["type"]]
            seen[name_of(each)] = status["phase"], has_restarted, has_restarted or is_true(each, "Ready"), resources, resizes
        for each in cluster.list("PodMetrics"):
            seen[f"CPU of {name_of(each)}"] = [container["usage"]["cpu"] for container in each["containers"]]
        node = cluster.get("Node", "one")
        seen["node"] = node["spec"].get("unschedulable"), node["status"]["capacity"]["cpu"], node["status"]["allocatable"]["cpu"]
        results = cluster.results()
        seen["allocated"] = results.series["cpu_allocated"][-1]
        seen["capacity"] = results.demand["capacity"][-1]
        return seen


class Scaling:
    """Two small nodes under an autoscaler, each with a replica. The edit comes before either node may go."""

    edit_after = "5m"
    pools = (pool("small", 2, price=0.1), pool("large", 8, price=0.35))

    def __init__(self, autoscaler):
        self.autoscaler = autoscaler
        self.settings = {"agent-cpu": ["100m", "600m"], "web-cpu": ["200m", "1200m", "300m"], "price": ["0.1", "0.5"]}

    def options(self):
        flags = {} if self.autoscaler == KARPENTER else {"max-bulk-soft-taint-count": 0}  # such a taint would steer the new Pod
        return {"nodes": 0, "autoscaler": self.autoscaler, "pools": list(self.pools), "autoscaler_options": flags}

    def objects(self, settings):
        objects = (
            [node_pool(disruption={"consolidateAfter": "10m", "budgets": [{"nodes": "100%"}]})] if self.autoscaler == KARPENTER else []
        )
        for name in ("one", "two"):
            node = builders.node(name, labels={"kubesim.dev/pool": "small", "karpenter.sh/nodepool": "main"}, cpu=2, memory="8Gi")
            node["metadata"]["annotations"]["kubesim.dev/price-per-hour"] = settings["price"]
            objects.append(node)
        agent = builders.deployment("agent", cpu=settings["agent-cpu"]) | {"kind": "DaemonSet"}
        del agent["spec"]["replicas"]
        return [*objects, agent, stateful_set("web", 2, {"requests": {"cpu": settings["web-cpu"]}})]

    def add_code(self, cluster):
        pass

    def go_on(self, cluster):
        # As after a restart of the real programs, Karpenter's timers outlast ``load``, and those of Cluster Autoscaler restart.
        waits = ("4m", "5m", "25m") if self.autoscaler == KARPENTER else ("4m", "30m")
        seen = [self.look(cluster.run_for(wait)) for wait in waits]
        cluster.apply(builders.deployment("more", 1, cpu="1850m"))  # it fits on a new small node only beside the smaller agent
        return [*seen, self.look(cluster.run_for("5m"))]

    def look(self, cluster):
        pools = Counter(labels_of(node)["kubesim.dev/pool"] for node in cluster.list("Node"))
        series = cluster.results().series
        return {"nodes": sorted(pools.items()), "pending": series["pending_pods"][-1], "price": series["cost_per_hour"][-1]}


SCENES = {"workloads": Workloads(), "cluster-autoscaler": Scaling("cluster-autoscaler"), "karpenter": Scaling(KARPENTER)}
