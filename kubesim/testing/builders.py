"""Builders of objects for tests. Each returns a plain dict with defaults, and does not validate it."""

from typing import Any

from kubesim.types import Object
from kubesim.workload.nodes import CAPACITY, DEFAULTED

IMAGE = "docker.io/library/nginx:1.27"


def deployment(
    name: str = "web",
    replicas: int = 1,
    *,
    image: str = IMAGE,
    namespace: str = "default",
    cpu: str | float = "100m",
    memory: str | float = "64Mi",
    strategy: Object | None = None,
    pod: Object | None = None,
    **spec: Any,
) -> Object:
    """A Deployment of one container, labelled ``app: NAME``. ``pod`` is merged into the Pod's spec, ``spec`` into the Deployment's."""
    labels = {"app": name}
    body: Object = {
        "replicas": replicas,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": _pod_spec(image, cpu, memory, pod)},
        **spec,
    }
    if strategy is not None:
        body["strategy"] = strategy
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": namespace}, "spec": body}


def rolling(surge: int | str, unavailable: int | str) -> Object:
    """A RollingUpdate strategy, for ``deployment(strategy=...)``."""
    return {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}


def pod(
    name: str = "alone",
    *,
    image: str = IMAGE,
    namespace: str = "default",
    cpu: str | float = "100m",
    memory: str | float = "64Mi",
    labels: Object | None = None,
    **spec: Any,
) -> Object:
    """A Pod of one container; ``spec`` is merged into its spec."""
    metadata: Object = {"name": name, "namespace": namespace}
    if labels:
        metadata["labels"] = labels
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": _pod_spec(image, cpu, memory, spec)}


def service(name: str = "web", *, port: int = 80, namespace: str = "default", selector: Object | None = None, **spec: Any) -> Object:
    """A Service that selects ``app: NAME``."""
    body = {"selector": selector or {"app": name}, "ports": [{"port": port}], **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": namespace}, "spec": body}


def autoscaler(name: str = "web", max_replicas: int = 10, *, cpu: int = 80, namespace: str = "default", **spec: Any) -> Object:
    """A HorizontalPodAutoscaler that keeps the Deployment of this name at ``cpu`` percent of its request; ``spec`` sets other fields."""
    metric = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": cpu}}}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
    full = {"scaleTargetRef": target, "maxReplicas": max_replicas, "metrics": [metric], **spec}
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": metadata, "spec": full}


def namespace(name: str) -> Object:
    """A Namespace."""
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def config_map(name: str = "settings", *, namespace: str = "default", **data: str) -> Object:
    """A ConfigMap with ``data``."""
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}, "data": data}


def node(name: str = "node-1", *, labels: Object | None = None, taints: list[Object] | None = None, **capacity: str | float) -> Object:
    """A Node; each amount in ``capacity`` replaces its default: 8 CPUs, 32 GiB, 100 GiB of ephemeral storage and 110 Pods.

    Applied over an existing Node, it changes only the amounts that you give.
    """
    result: Object = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels or {}}}
    result["spec"] = {"taints": taints} if taints else {}  # without a spec, an apply that drops the taints would drop the podCIDR too
    result["status"] = {"capacity": CAPACITY | capacity}
    if defaulted := [resource for resource in CAPACITY if resource not in capacity]:
        result["metadata"]["annotations"] = {DEFAULTED: ",".join(defaulted)}
    return result


def _pod_spec(image: str, cpu: str | float, memory: str | float, extra: Object | None) -> Object:
    requests = {"cpu": cpu, "memory": memory}
    return {"containers": [{"name": "main", "image": image, "resources": {"requests": requests}}], **(extra or {})}
