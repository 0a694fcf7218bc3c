"""Decides whether a webhook is skipped because only simulated Pods are behind its Service.

A simulated Pod runs no code and cannot respond, so every call would fail. The webhook is skipped instead, with one warning per Service.
"""

from collections.abc import Callable
from typing import Any

from kubesim.api.memo import evict_if_full
from kubesim.api.problems import WEBHOOKS_NOT_CALLED, Problem
from kubesim.apiserver.admission.contract import ClusterReader
from kubesim.types import Object

ADDRESS = "kubesim.dev/address"  # a Service annotation with the HOST:PORT of a real webhook server
WORKLOADS = ("deployments.apps", "statefulsets.apps", "daemonsets.apps")
BACKENDS_MAX = 1024
WARNING = (
    "its webhooks are skipped, because simulated Pods cannot answer; to have them called, use cluster.webhooks.register() or, "
    f"with `kubesim serve`, annotate the Service with {ADDRESS}=HOST:PORT"
)


class SimulatedWebhooks:
    """Decides which webhooks to skip. ``listeners`` receive the warnings; nothing is skipped while there is no listener."""

    def __init__(self) -> None:
        self.listeners: list[Callable[[Problem], object]] = []
        self.programs: list[Callable[[Any], bool]] = []  # each returns whether a program on this machine serves a webhook call
        self._reported: set[tuple[str, str]] = set()
        self._backends: dict[tuple[str, str], tuple[str, str]] = {}  # a Service's (namespace, name) -> a backend's (resource, name)

    def has_program(self, call: Any) -> bool:
        """Whether a real program on this machine, such as an operator, serves a call in place of the Pods."""
        return any(serves(call) for serves in self.programs)

    def skips(self, cluster: ClusterReader, namespace: str, name: str) -> bool:
        """Whether to skip the webhooks of the Service ``name``, because only simulated Pods back it or will. Warns once per Service."""
        if not self.listeners:
            return False
        service = cluster.peek("services", namespace, name)
        if service is None or ADDRESS in (service["metadata"].get("annotations") or ()) or service["spec"].get("type") == "ExternalName":
            return False
        selector = service["spec"].get("selector")
        if not selector or not self._has_backend(cluster, namespace, name, selector):
            return False
        if (namespace, name) not in self._reported:
            self._reported.add((namespace, name))
            for listener in self.listeners:
                listener(Problem(f"Service {namespace}/{name}", WARNING, code=WEBHOOKS_NOT_CALLED, subject=f"{namespace}/{name}"))
        return True

    def _has_backend(self, cluster: ClusterReader, namespace: str, name: str, selector: Object) -> bool:
        """Whether the selector of a Service matches a workload or a Pod. O(1) while the one that was found last still does."""
        resource, backend = self._backends.get((namespace, name), ("", ""))
        if backend and _is_selected(selector, resource, cluster.peek(resource, namespace, backend)):
            return True
        for resource in (*WORKLOADS, "pods"):
            for obj in cluster.peek_all(resource, namespace):
                if _is_selected(selector, resource, obj):
                    evict_if_full(self._backends, BACKENDS_MAX)
                    self._backends[namespace, name] = resource, obj["metadata"]["name"]
                    return True
        return False


def _is_selected(selector: Object, resource: str, obj: Object | None) -> bool:
    """Whether a selector matches a Pod, or the Pod template of a workload that is not scaled to zero."""
    if obj is None or (resource != "pods" and not obj["spec"].get("replicas", 1)):
        return False
    pod = obj if resource == "pods" else obj["spec"].get("template") or {}
    return selector.items() <= ((pod.get("metadata") or {}).get("labels") or {}).items()
