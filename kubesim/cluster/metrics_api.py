"""The backend of ``metrics.k8s.io``, for ``kubectl top``. It reports the usage that the HPA reads.

It is reachable only while an APIService points to the ready Pods of a metrics server.

Upstream: kubernetes-sigs/metrics-server (pkg/api).
"""

from collections.abc import Mapping
from typing import Any, Protocol

from kubesim.api import selectors
from kubesim.api.errors import not_found
from kubesim.api.meta import labels_of
from kubesim.apiserver.registry import no_such_method, no_such_resource
from kubesim.controllers.horizontal_pod_autoscaler.usage import Usage
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import format_time
from kubesim.types import Object

GROUP, VERSION = "metrics.k8s.io", "v1beta1"
PATH = f"/apis/{GROUP}/{VERSION}"
WINDOW = "15s"
KINDS = {"nodes": "NodeMetrics", "pods": "PodMetrics"}


class Objects(Protocol):
    """The part of an apiserver that the backend reads."""

    kernel: Kernel

    def peek_all(self, resource: str, namespace: str = "") -> list[Object]:
        """All objects of a resource."""


class MetricsApi:
    """A function that serves the API, to be registered for its ``PATH``."""

    def __init__(self, objects: Objects, usage: Usage | None = None) -> None:
        self.usage = usage or Usage()
        self._objects = objects

    def __call__(self, request: Mapping[str, Any]) -> Object:
        """Answer a request. Raises ApiError 404 or 405."""
        rest = request["path"].removeprefix(PATH).strip("/").split("/")
        if rest == [""]:
            entries = [
                {"name": plural, "singularName": "", "namespaced": plural == "pods", "kind": kind, "verbs": ["get", "list"]}
                for plural, kind in KINDS.items()
            ]
            return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": f"{GROUP}/{VERSION}", "resources": entries}
        namespace = ""
        if rest[0] == "namespaces" and len(rest) > 2:
            namespace, rest = rest[1], rest[2:]
        if rest[0] not in KINDS or len(rest) > 2:
            raise no_such_resource()
        if request["method"] != "GET" or "watch" in request["query"]:
            raise no_such_method()
        return self._answer(rest[0], namespace, rest[1] if len(rest) > 1 else "", request["query"])

    def _answer(self, plural: str, namespace: str, name: str, query: Mapping[str, str]) -> Object:
        matches = selectors.parse(query.get("labelSelector", "")).matches
        listed = self._objects.peek_all(plural, namespace)
        found = [obj for obj in listed if matches(labels_of(obj)) and name in ("", obj["metadata"]["name"])]
        if plural == "pods":
            items = [self._shown(pod, "PodMetrics", {"containers": self._containers(pod)}) for pod in found if _runs(pod)]
        else:
            used = self._used_by_nodes()
            items = [self._shown(node, "NodeMetrics", {"usage": quantities(used.get(node["metadata"]["name"], {}))}) for node in found]
        if not name:
            return {"kind": f"{KINDS[plural]}List", "apiVersion": f"{GROUP}/{VERSION}", "metadata": {}, "items": items}
        if not items:
            raise not_found(f"{KINDS[plural].lower()}.{GROUP}", f"{namespace}/{name}" if namespace else name)
        return items[0]

    def _shown(self, obj: Object, kind: str, usage: Object) -> Object:
        now = format_time(self._objects.kernel.now_ns)
        metadata = {key: obj["metadata"][key] for key in ("name", "namespace", "labels") if key in obj["metadata"]}
        head = {"kind": kind, "apiVersion": f"{GROUP}/{VERSION}", "metadata": {**metadata, "creationTimestamp": now}}
        return {**head, "timestamp": now, "window": WINDOW, **usage}

    def _containers(self, pod: Object) -> list[Object]:
        used, containers = self._used(pod), pod["spec"]["containers"]
        return [{"name": each["name"], "usage": quantities(used.get(each["name"], {}))} for each in containers]

    def _used(self, pod: Object) -> Mapping[str, Mapping[str, int]]:
        """Millicores and bytes, by container and resource."""
        found: dict[str, dict[str, int]] = {}
        for resource, unit in (("cpu", 1), ("memory", 1000)):
            for container, sample in self.usage.samples(pod, resource, self._objects.kernel.now_ns).items():
                found.setdefault(container, {})[resource] = sample.value() // unit
        return found

    def _used_by_nodes(self) -> Mapping[str, Mapping[str, int]]:
        """What the Pods of each node use. O(Pods)."""
        found: dict[str, dict[str, int]] = {}
        for pod in self._objects.peek_all("pods"):
            if _runs(pod):
                usage = found.setdefault(pod["spec"]["nodeName"], {})
                for amounts in self._used(pod).values():
                    for name, amount in amounts.items():
                        usage[name] = usage.get(name, 0) + amount
        return found


def _runs(pod: Object) -> bool:
    return (pod.get("status") or {}).get("phase") == "Running"


def quantities(usage: Mapping[str, int]) -> Object:
    """Millicores and bytes as a metrics server writes them."""
    cpu, memory = usage.get("cpu", 0), usage.get("memory", 0)
    return {"cpu": f"{cpu * 1_000_000}n" if cpu else "0", "memory": f"{memory // 1024}Ki" if memory else "0"}
