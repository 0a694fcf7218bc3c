"""The backend of ``metrics.k8s.io``, for ``kubectl top``. It reports the usage that the HPA reads.

It is reachable only while an APIService points to the ready Pods of a metrics server.

Upstream: kubernetes-sigs/metrics-server (pkg/api).
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Any, Protocol

from kubesim.api import selectors
from kubesim.api.errors import not_found
from kubesim.api.meta import labels_of, phase_of
from kubesim.apiserver.registry import no_such_method, no_such_resource
from kubesim.controllers.horizontal_pod_autoscaler.usage import Usage
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import format_time
from kubesim.types import Object

GROUP, VERSION = "metrics.k8s.io", "v1beta1"
PATH = f"/apis/{GROUP}/{VERSION}"
WINDOW = "15s"
KINDS = {"nodes": "NodeMetrics", "pods": "PodMetrics"}


class ObjectSource(Protocol):
    """The part of an apiserver that the backend reads."""

    kernel: Kernel

    def peek_all(self, resource: str, namespace: str = "") -> list[Object]:
        """All objects of a resource."""


class MetricsApi:
    """A callable that serves the API in place of a real metrics server. The cluster registers it for ``PATH``."""

    def __init__(self, objects: ObjectSource, usage: Usage | None = None) -> None:
        self.usage = usage or Usage()
        self._objects = objects

    def __call__(self, request: Mapping[str, Any]) -> Object:
        """Answer a request. Raises ApiError 404 or 405."""
        segments = request["path"].removeprefix(PATH).strip("/").split("/")
        if segments == [""]:
            entries = [
                {"name": plural, "singularName": "", "namespaced": plural == "pods", "kind": kind, "verbs": ["get", "list"]}
                for plural, kind in KINDS.items()
            ]
            return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": f"{GROUP}/{VERSION}", "resources": entries}
        namespace = ""
        if segments[0] == "namespaces" and len(segments) > 2:
            namespace, segments = segments[1], segments[2:]
        if segments[0] not in KINDS or len(segments) > 2:
            raise no_such_resource()
        if request["method"] != "GET" or "watch" in request["query"]:
            raise no_such_method()
        return self._get_or_list(segments[0], namespace, segments[1] if len(segments) > 1 else "", request["query"])

    def _get_or_list(self, plural: str, namespace: str, name: str, query: Mapping[str, str]) -> Object:
        matches = selectors.parse(query.get("labelSelector", "")).matches
        candidates = self._objects.peek_all(plural, namespace)
        found = [obj for obj in candidates if matches(labels_of(obj)) and name in ("", obj["metadata"]["name"])]
        if plural == "pods":
            running = filter(_is_running, found)
            items = [self._metrics_object(pod, "PodMetrics", {"containers": self._container_metrics(pod)}) for pod in running]
        else:
            used = self._usage_by_node()
            items = []
            for node in found:
                usage = quantities(used.get(node["metadata"]["name"], {}))
                items.append(self._metrics_object(node, "NodeMetrics", {"usage": usage}))
        if not name:
            return {"kind": f"{KINDS[plural]}List", "apiVersion": f"{GROUP}/{VERSION}", "metadata": {}, "items": items}
        if not items:
            raise not_found(f"{KINDS[plural].lower()}.{GROUP}", f"{namespace}/{name}" if namespace else name)
        return items[0]

    def _metrics_object(self, obj: Object, kind: str, usage: Object) -> Object:
        now = format_time(self._objects.kernel.now_ns)
        metadata = {key: obj["metadata"][key] for key in ("name", "namespace", "labels") if key in obj["metadata"]}
        head = {"kind": kind, "apiVersion": f"{GROUP}/{VERSION}", "metadata": {**metadata, "creationTimestamp": now}}
        return {**head, "timestamp": now, "window": WINDOW, **usage}

    def _container_metrics(self, pod: Object) -> list[Object]:
        used, containers = self._usage_by_container(pod), pod["spec"]["containers"]
        return [{"name": each["name"], "usage": quantities(used.get(each["name"], {}))} for each in containers]

    def _usage_by_container(self, pod: Object) -> Mapping[str, Mapping[str, int]]:
        """Return a Pod's usage as container -> resource -> amount, in millicores and bytes."""
        found: dict[str, dict[str, int]] = {}
        for resource, unit in (("cpu", 1), ("memory", 1000)):  # samples are in thousandths
            for container, sample in self.usage.samples(pod, resource, self._objects.kernel.now_ns).items():
                found.setdefault(container, {})[resource] = sample.value() // unit
        return found

    def _usage_by_node(self) -> Mapping[str, Mapping[str, int]]:
        """Return the total usage of each node's Pods as node -> resource -> amount. O(Pods)."""
        found: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for pod in filter(_is_running, self._objects.peek_all("pods")):
            for amounts in self._usage_by_container(pod).values():
                found[pod["spec"]["nodeName"]].update(amounts)
        return found


def _is_running(pod: Object) -> bool:
    return phase_of(pod) == "Running"


def quantities(usage: Mapping[str, int]) -> Object:
    """Format millicores and bytes as a metrics server does, in nanocores and KiB."""
    cpu, memory = usage.get("cpu", 0), usage.get("memory", 0)
    return {"cpu": f"{cpu * 1_000_000}n" if cpu else "0", "memory": f"{memory // 1024}Ki" if memory else "0"}
