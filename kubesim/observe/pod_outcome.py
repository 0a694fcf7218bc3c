"""The compact record of a Pod that ``Cluster.results()`` reports: its requests, its node, why it waited and why it ended."""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE, devices_of, share_of
from kubesim.api.meta import controller_of, labels_of
from kubesim.api.resources import PODS, pod_requests
from kubesim.types import Object

FINISHED = ("Succeeded", "Failed")
PREEMPTED = "PreemptionByScheduler"
_INSUFFICIENT = "Insufficient "
_NODE_COUNT = re.compile(r"(?:^|, )\d+ ")  # the number of nodes before each reason, as in "3 Insufficient cpu"
_UNSCHEDULABLE_MESSAGE = re.compile(r"0/\d+ nodes are available: (.*?)\.(?: |$)", re.DOTALL)


class PodOutcome(NamedTuple):
    """Everything recorded about a Pod except its timestamps. docs/reference/results.md describes the fields that become columns."""

    namespace: str
    name: str
    owner: str
    node: str
    priority: int
    phase: str
    reason: str  # why it ended, or why it is not ready; "" for a ready Pod
    wait_reason: str  # why the scheduler could not place it at first, or ""
    amounts: Mapping[str, int]  # its resource requests
    shared_gpu: int | None  # the index of the GPU that it has a share of
    is_daemon: bool  # a DaemonSet Pod or static Pod; a node that has only such Pods counts as unused
    is_batch: bool  # its restartPolicy is not Always
    finished: bool  # it succeeded or failed without being deleted or disrupted


def amounts(resources: Mapping[str, int], gpu_share: int = 0) -> dict[str, int]:
    """Return the non-zero requests or capacities, with whole and shared GPUs as one resource "gpu", in thousandths."""
    merged = {**resources, "gpu": resources.get(GPU, 0) * WHOLE + gpu_share}  # WHOLE is 1000, one GPU in thousandths
    return {name: amount for name, amount in merged.items() if amount and name not in (GPU, SHARE_RESOURCE)}


def pod_amounts(pod: Object) -> dict[str, int]:
    """Return the resources that a Pod occupies on its node, including one Pod slot."""
    return {**amounts(pod_requests(pod["spec"]), share_of(labels_of(pod))), PODS: 1}


def outcome_of(pod: Object, unbound_status: Object | None, ended: bool) -> PodOutcome:
    """Summarise a Pod. ``unbound_status`` is its last status before it was bound.

    ``ended`` is true once the Pod has completed or was deleted. It counts as ``finished`` only if it was neither deleted nor disrupted.
    """
    metadata, spec, status = pod["metadata"], pod["spec"], pod.get("status") or {}
    controller = controller_of(pod)
    owner = "" if controller is None else f"{controller['kind']}/{controller['name']}"
    unscheduled_condition = _find_condition(unbound_status or {}, "PodScheduled", "False")
    interruption = _interruption_reason(metadata, status) if ended else ""
    return PodOutcome(
        namespace=metadata["namespace"],
        name=metadata["name"],
        owner=owner,
        node=spec.get("nodeName", ""),
        priority=spec.get("priority", 0),
        phase=status.get("phase", "Pending"),
        reason=(interruption or _exit_reason(status)) if ended else _unready_reason(spec, status),
        wait_reason=_cause(unscheduled_condition.get("message") or unscheduled_condition.get("reason", "")),
        amounts=pod_amounts(pod),
        shared_gpu=next(iter(devices_of(pod)), None) if share_of(metadata.get("labels") or {}) else None,
        is_daemon=owner.startswith(("DaemonSet/", "Node/")),
        is_batch=spec.get("restartPolicy", "Always") != "Always",
        finished=ended and not interruption,
    )


@lru_cache(maxsize=1024)
def _cause(message: str) -> str:
    """The scheduler's message without its node counts, so that equal causes are equal strings."""
    found = _UNSCHEDULABLE_MESSAGE.match(message)
    return message if found is None else _join_reasons(tuple(_NODE_COUNT.split(found[1])))


@lru_cache(maxsize=1024)
def _join_reasons(raw_reasons: tuple[str, ...]) -> str:
    """Join the distinct reasons in sorted order. The "Insufficient ..." reasons are merged into one, which comes first."""
    reasons = sorted({each.replace(SHARE_RESOURCE, "gpu").replace(_INSUFFICIENT + GPU, _INSUFFICIENT + "gpu") for each in raw_reasons})
    lacking = ", ".join(reason.removeprefix(_INSUFFICIENT) for reason in reasons if reason.startswith(_INSUFFICIENT))
    shortage = _INSUFFICIENT + lacking if lacking else ""
    others = (reason for reason in reasons if not reason.startswith(_INSUFFICIENT))
    return "; ".join(filter(None, [shortage, *others]))


def _find_condition(status: Object, kind: str, value: str) -> Object:
    """Return the condition of type ``kind`` if its status is ``value``, and otherwise {}."""
    condition: Object
    for condition in status.get("conditions") or ():
        if condition["type"] == kind and condition["status"] == value:
            return condition
    return {}


def _interruption_reason(metadata: Object, status: Object) -> str:
    """Return why an ended Pod was disrupted or deleted, or "" if it finished by itself."""
    deleted = "deletionTimestamp" in metadata or status.get("phase") not in FINISHED
    return _find_condition(status, "DisruptionTarget", "True").get("reason") or ("Deleted" if deleted else "")


def _container_reasons(status: Object, state: str) -> list[str]:
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    return [reason for each in containers if (reason := ((each.get("state") or {}).get(state) or {}).get("reason"))]


def _exit_reason(status: Object) -> str:
    if status["phase"] == "Succeeded":
        return "Completed"
    return status.get("reason") or next((each for each in _container_reasons(status, "terminated") if each != "Completed"), "Error")


def _unready_reason(spec: Object, status: Object) -> str:
    if not spec.get("nodeName"):
        return _find_condition(status, "PodScheduled", "False").get("reason") or "NotScheduled"
    return "" if _find_condition(status, "Ready", "True") else next(iter(_container_reasons(status, "waiting")), "NotReady")
