"""Decides whether a webhook is skipped because only simulated Pods are behind its Service.

A simulated Pod runs no code and cannot respond, so every call would fail. The webhook is skipped instead, with one warning per Service.
"""

from collections.abc import Callable, Iterator
from typing import Any

from kubesim.api.documents import value_at
from kubesim.api.problems import Problem
from kubesim.apiserver.admission.contract import ClusterReader
from kubesim.types import Object

ADDRESS = "kubesim.dev/address"  # a Service annotation with the HOST:PORT of a real webhook server
WORKLOADS = ("deployments.apps", "statefulsets.apps", "daemonsets.apps")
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
        selector = (service["spec"].get("selector") or {}).items()
        if not selector or not any(selector <= labels.items() for labels in _pod_labels(cluster, namespace)):
            return False
        if (namespace, name) not in self._reported:
            self._reported.add((namespace, name))
            for listener in self.listeners:
                listener(Problem(f"Service {namespace}/{name}", WARNING, code="webhooks-not-called"))
        return True


def _pod_labels(cluster: ClusterReader, namespace: str) -> Iterator[Object]:
    """Yield the labels of a namespace's Pods, and of the Pod templates of its workloads that are not scaled to zero."""
    for resource in WORKLOADS:
        for workload in cluster.peek_all(resource, namespace):
            if workload["spec"].get("replicas", 1):
                yield value_at(workload, "spec.template.metadata.labels") or {}
    for pod in cluster.peek_all("pods", namespace):
        yield pod["metadata"].get("labels") or {}
