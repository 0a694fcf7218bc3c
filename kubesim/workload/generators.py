"""Generate a synthetic workload: a given number of Pods, as Deployments that fit on the nodes.

Images and requests are drawn from small fixed sets with a seeded random number generator (``Stream``), so a seed always gives the same
workload. Only CPU and memory are sized to fit. If there are more Pods than the nodes' ``status.allocatable.pods``, the rest stay Pending.
"""

from collections.abc import Sequence

from kubesim.api import quantity
from kubesim.api.limits import PODS_MAX
from kubesim.kernel.rng import Stream
from kubesim.types import Object

REPLICAS_PER_DEPLOYMENT = 100  # Pods of one Deployment; the last one takes the rest
REQUESTED_FRACTION_MAX = 0.7  # the fraction of the nodes' resources that all Pods together may request
CPU_MILLI = (5, 10, 20, 25, 50, 100, 200, 250, 500)
MEMORY_MIB = (8, 16, 32, 64, 128, 256, 512)
IMAGES = (
    "docker.io/library/haproxy:3.0",
    "docker.io/library/httpd:2.4",
    "docker.io/library/memcached:1.6",
    "docker.io/library/nginx:1.27",
    "docker.io/library/postgres:17",
    "docker.io/library/python:3.13-slim",
    "docker.io/library/redis:7.4",
    "registry.k8s.io/pause:3.10",
)


def deployments(pod_count: int, nodes: Sequence[Object], stream: Stream, namespace: str = "default") -> list[Object]:
    """Return Deployments with ``pod_count`` replicas in total, and with requests sized to fit on ``nodes``."""
    if not 0 <= pod_count <= PODS_MAX:
        raise ValueError(f"the number of Pods is {pod_count}; expected a number from 0 to {PODS_MAX}")
    cpus = _request_choices(CPU_MILLI, _request_limit(nodes, "cpu", pod_count) * 1000)
    memories = _request_choices(MEMORY_MIB, _request_limit(nodes, "memory", pod_count) / 2**20)
    count = -(-pod_count // REPLICAS_PER_DEPLOYMENT)  # rounded up
    width = len(str(count))
    result = []
    for index in range(count):
        replicas = min(REPLICAS_PER_DEPLOYMENT, pod_count - index * REPLICAS_PER_DEPLOYMENT)
        name = f"load-{index + 1:0{width}}"
        requests = {"cpu": f"{stream.choice(cpus)}m", "memory": f"{stream.choice(memories)}Mi"}
        result.append(deployment(name, replicas, stream.choice(IMAGES), requests, namespace))
    return result


def deployment(name: str, replicas: int, image: str, requests: Object | None = None, namespace: str = "default") -> Object:
    """A Deployment of one container, labelled ``app: NAME``."""
    labels = {"app": name}
    container: Object = {"name": "main", "image": image}
    if requests:
        container["resources"] = {"requests": requests}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def _request_limit(nodes: Sequence[Object], resource: str, pod_count: int) -> float:
    """Return the per-Pod request at which all Pods together take ``REQUESTED_FRACTION_MAX`` of ``resource``; infinite without nodes."""
    if not nodes or not pod_count:
        return float("inf")
    amounts = [quantity.parse(str(_allocatable(node).get(resource, "0"))).nanos for node in nodes]
    return REQUESTED_FRACTION_MAX * sum(amounts) / pod_count / quantity.NANO


def _allocatable(node: Object) -> Object:
    status = node.get("status") or {}
    return status.get("allocatable") or status.get("capacity") or {}


def _request_choices(sizes: Sequence[int], limit: float) -> list[int]:
    """Return the four largest sizes up to ``limit``, or the smallest size if all exceed it."""
    return ([size for size in sizes if size <= limit] or [sizes[0]])[-4:]
