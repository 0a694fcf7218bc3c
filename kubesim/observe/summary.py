"""Build the JSON-serialisable dict of ``Cluster.summary()`` from the stored objects and the metrics of the simulation."""

from collections import Counter
from collections.abc import Sequence

from kubesim.api.conditions import is_true as condition_is_true
from kubesim.observe.metrics import Metrics
from kubesim.observe.waits import Lister, Wait, endpoint_counts
from kubesim.types import Object


def summarize(objects: Lister, metrics: Metrics, waiting: Sequence[Wait]) -> Object:
    """Return the counts of nodes, Pods, replicas, endpoints and API writes, and the latencies. O(objects).

    ``objects(resource)`` lists the stored objects. ``waiting`` describes the objects that do not run, each with the cause.
    """
    nodes = list(objects("nodes"))
    return {
        "nodes": {"count": len(nodes), "ready": sum(condition_is_true(node, "Ready") for node in nodes)},
        "pods": _pods(list(objects("pods")), len(nodes)),
        "deployments": [_deployment(obj) for obj in objects("deployments.apps")],
        "services": _services(objects),
        "waits": [wait.as_dict() for wait in waiting],
        "writes": metrics.writes(),
        "writes_by_component": metrics.writes_by_component(),
        "write_count": metrics.write_count,
        "latencies": metrics.latencies(),
    }


def _pods(pods: list[Object], node_count: int) -> Object:
    """Return the Pod counts by phase, the number of nodes used, and the minimum, maximum and mean Pods per node.

    A Pod with a deletion timestamp counts as Terminating. The Pods are scanned once, since there may be very many.
    """
    phases: Counter[str] = Counter()
    nodes: Counter[str] = Counter()
    for pod in pods:
        phases["Terminating" if "deletionTimestamp" in pod["metadata"] else (pod.get("status") or {}).get("phase", "Pending")] += 1
        if node := pod["spec"].get("nodeName"):
            nodes[node] += 1
    placements = {
        "nodes_used": len(nodes),
        "pods_per_node_min": min(nodes.values(), default=0) if len(nodes) >= node_count else 0,
        "pods_per_node_max": max(nodes.values(), default=0),
        "pods_per_node_mean": round(nodes.total() / node_count, 3) if node_count else 0.0,
    }
    return {"count": len(pods), "phases": dict(sorted(phases.items())), "placements": placements}


def _deployment(obj: Object) -> Object:
    status = obj.get("status") or {}
    return {
        "namespace": obj["metadata"]["namespace"],
        "name": obj["metadata"]["name"],
        "replicas": obj["spec"].get("replicas", 1),
        "available": status.get("availableReplicas", 0),
    }


def _services(objects: Lister) -> list[Object]:
    counts = endpoint_counts(objects)
    return [
        {
            "namespace": service["metadata"]["namespace"],
            "name": service["metadata"]["name"],
            "endpoints": counts.get((service["metadata"]["namespace"], service["metadata"]["name"]), 0),
        }
        for service in objects("services")
    ]
