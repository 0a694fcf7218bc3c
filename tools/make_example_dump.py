"""Write examples/whatif/cluster.json: the dump of a small made-up shop. Run ``python -m tools.make_example_dump`` in the checkout."""

from kubesim import Cluster
from kubesim.snapshot import saved
from tests.snapshot.objects import budget, daemon_set, deployment, dump, node, obj, service, stateful_set

ZONE = "topology.kubernetes.io/zone"
KINDS = (
    "Namespace", "Node", "ServiceCIDR", "Service", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ControllerRevision", "Pod",
    "PodDisruptionBudget", "StorageClass", "CSIDriver", "PersistentVolume", "PersistentVolumeClaim", "ResourceQuota", "LimitRange",
)  # fmt: skip


def main():
    names = ("general-a-1", "general-a-2", "general-b-1", "general-b-2", "general-c-1", "data-a-1", "data-b-1")
    nodes = [node(name, "3900m", dict(zip(("pool", ZONE), name.split("-")))) for name in names]
    for each in nodes[-2:]:
        each["spec"] = {"taints": [{"key": "data", "effect": "NoSchedule"}]}
    cluster = Cluster(nodes, start_time="2026-03-02T09:00:00Z")
    cluster.patch("CSIDriver", "csi.kubesim.dev", {"metadata": {"annotations": {"kubesim.dev/topology-key": ZONE}}})
    shop = [
        daemon_set("logs", cpu="200m", tolerations=[{"operator": "Exists"}]),
        deployment("web", 5, cpu="500m"), service("web"), budget("web", maxUnavailable=1),
        deployment("api", 3, cpu="1"), service("api"), budget("api", minAvailable=2),
        deployment("payments", 1, cpu="500m"), service("payments"), budget("payments", minAvailable=1),
        stateful_set("postgres", 1, cpu="2", nodeSelector={"pool": "data"}, tolerations=[{"key": "data"}]), service("postgres"),
    ]  # fmt: skip
    cluster.apply(obj("v1", "Namespace", "shop"))
    cluster.apply(obj("networking.k8s.io/v1", "ServiceCIDR", "kubernetes", spec={"cidrs": ["10.96.0.0/12"]}))
    cluster.apply({**each, "metadata": {**each["metadata"], "namespace": "shop"}} for each in shop)
    objects = dump(cluster.run_until_converged(), *KINDS)
    saved.write_list("examples/whatif/cluster.json", objects, {"type": saved.DUMP, "kinds": KINDS, "warnings": []})


if __name__ == "__main__":
    main()
