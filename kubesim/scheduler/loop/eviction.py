"""Build the API requests of a preemption: mark and delete each victim, and clear the nominated node of lower-priority Pods.

Upstream: pkg/scheduler/framework/preemption/executor.go (prepareCandidate, PreemptPod).
"""

from typing import NamedTuple

from kubesim.apiserver.requests import Request, delete, patch
from kubesim.kernel.time import format_time
from kubesim.scheduler.state import PodInfo
from kubesim.types import Object

REASON = "PreemptionByScheduler"
LOGGED_VICTIMS_MAX = 1000


class PreemptedPod(NamedTuple):
    """A victim of preemption. Pods are named as "namespace/name"."""

    pod: str
    priority: int
    node: str
    by: str
    by_priority: int


class PreemptionLog:
    """The number of victims, and the first of them, for reports. Their Events expire, and have only the uid of the preemptor."""

    def __init__(self) -> None:
        self.count = 0
        self.victims: list[PreemptedPod] = []

    def add(self, preemptor: PodInfo, victim: PodInfo, node_name: str) -> None:
        """Note that a victim has been deleted."""
        self.count += 1
        if self.count <= LOGGED_VICTIMS_MAX:
            self.victims.append(PreemptedPod(victim.key, victim.facts.priority, node_name, preemptor.key, preemptor.facts.priority))

    def as_dict(self) -> Object:
        """Return the log as ``--json`` prints it."""
        return {"count": self.count, "pods": [each._asdict() for each in self.victims]}


def eviction_requests(preemptor: PodInfo, victim: PodInfo, now_ns: int) -> tuple[Request, ...]:
    """Return the requests that set a victim's DisruptionTarget condition and delete it."""
    metadata = victim.obj["metadata"]
    namespace, name = victim.namespace, metadata["name"]
    condition: Object = {
        "type": "DisruptionTarget",
        "status": "True",
        "reason": REASON,
        "message": f"{preemptor.facts.scheduler_name}: preempting to accommodate a higher priority pod",
        "lastProbeTime": None,
        "lastTransitionTime": format_time(now_ns),
    }
    if metadata.get("generation"):
        condition["observedGeneration"] = metadata["generation"]
    body = {"metadata": {"uid": victim.uid}, "status": {"conditions": [condition]}}
    return (
        patch("pods", namespace, name, body, "strategic", "status").trusted(),
        delete("pods", namespace, name, preconditions={"uid": victim.uid}),
    )


def preempted_message(preemptor: PodInfo, node_name: str) -> str:
    """The message of the victim's Event."""
    return f"Preempted by pod {preemptor.uid} on node {node_name}"


def clear_nomination_request(pod: PodInfo) -> Request:
    """The request that clears a Pod's nominated node."""
    body: Object = {"metadata": {"uid": pod.uid}, "status": {"nominatedNodeName": None}}
    return patch("pods", pod.namespace, pod.obj["metadata"]["name"], body, "strategic", "status").trusted()
