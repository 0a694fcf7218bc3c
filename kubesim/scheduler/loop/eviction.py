"""Build the API requests of a preemption: mark and delete each victim, and clear the nominated node of lower-priority Pods.

Upstream: pkg/scheduler/framework/preemption/executor.go (prepareCandidate, PreemptPod).
"""

from kubesim.apiserver.requests import Request, delete, patch
from kubesim.kernel.time import format_time
from kubesim.scheduler.state import PodInfo
from kubesim.types import Object

REASON = "PreemptionByScheduler"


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
        patch("pods", namespace, name, body, "strategic", "status"),
        delete("pods", namespace, name, preconditions={"uid": victim.uid}),
    )


def preempted_message(preemptor: PodInfo, node_name: str) -> str:
    """The message of the victim's Event."""
    return f"Preempted by pod {preemptor.uid} on node {node_name}"


def clear_nomination_request(pod: PodInfo) -> Request:
    """The request that clears a Pod's nominated node."""
    body: Object = {"metadata": {"uid": pod.uid}, "status": {"nominatedNodeName": None}}
    return patch("pods", pod.namespace, pod.obj["metadata"]["name"], body, "strategic", "status")
