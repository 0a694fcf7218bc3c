"""Which Pods of a ReplicaSet go first when it has too many.

In this order: unassigned before assigned; Pending, Unknown, Running; not ready before ready; lower deletion cost; more Pods of the same
owner on the node; ready for a shorter time (in powers of two, then by uid); more restarts; younger (in powers of two, then by uid).

Upstream: pkg/controller/controller_utils.go (ActivePodsWithRanks), pkg/controller/replicaset/replica_set.go (getPodsToDelete).
"""

from collections.abc import Mapping, Sequence
from functools import cmp_to_key
from typing import NamedTuple

from kubesim.api.kinds.parts.pod_annotations import DELETION_COST, read_cost
from kubesim.api.memo import IdentityMemo
from kubesim.controllers.owned_pods import ready_condition
from kubesim.kernel.time import parse_time
from kubesim.types import Object

PHASE_ORDER = {"Pending": 0, "Unknown": 1, "Running": 2}


class _Facts(NamedTuple):
    """The sort criteria of a Pod. ``first`` is compared before the others."""

    first: tuple[bool, int, bool, int, int]  # assigned, phase, ready, cost, minus the Pods on its node
    ready: tuple[int, int]  # ready time, in the form that ``_age`` returns
    restarts: tuple[int, int]
    created: tuple[int, int]
    uid: str
    pod: Object


def pods_to_delete(pods: Sequence[Object], count: int, on_node: Mapping[str, int], now_ns: int) -> list[Object]:
    """Choose ``count`` of a ReplicaSet's active Pods; ``on_node`` counts the owner's active Pods per node. O(n log n)."""
    if count >= len(pods):
        return list(pods)
    facts = [_facts(pod, on_node, now_ns) for pod in pods]
    facts.sort(key=cmp_to_key(_compare))
    return [fact.pod for fact in facts[:count]]


def deletion_cost(pod: Object) -> int:
    """Return the pod-deletion-cost annotation, or 0 if it is absent or invalid."""
    return read_cost((pod["metadata"].get("annotations") or {}).get(DELETION_COST, "0")) or 0


def _read(pod: Object) -> tuple[str, int, bool, int, int | None, tuple[int, int], int | None, str]:
    """Extract the criteria that depend on the Pod alone: node, phase, ready, cost, ready since, restarts, created, uid."""
    metadata, status = pod["metadata"], pod.get("status") or {}
    condition = ready_condition(pod)
    ready = condition is not None and condition["status"] == "True"
    since = condition.get("lastTransitionTime") if ready and condition else None
    created = metadata.get("creationTimestamp")
    return (
        pod["spec"].get("nodeName", ""), PHASE_ORDER.get(status.get("phase", ""), 0), ready, deletion_cost(pod),
        parse_time(since) if since else None, _restarts(pod), parse_time(created) if created else None, metadata.get("uid", ""),
    )  # fmt: skip


_known = IdentityMemo(_read)  # a rolling update chooses among the same Pods again and again


def _facts(pod: Object, on_node: Mapping[str, int], now_ns: int) -> _Facts:
    node, phase, ready, cost, since_ns, restarts, created_ns, uid = _known(pod)
    first = (bool(node), phase, ready, cost, -on_node.get(node, 0))
    return _Facts(first, _age(since_ns, now_ns), restarts, _age(created_ns, now_ns), uid, pod)


def _restarts(pod: Object) -> tuple[int, int]:
    """The most restarts of a container, and of a restartable init container."""
    status, containers = pod.get("status") or {}, pod["spec"].get("initContainers") or ()
    regular = max([container.get("restartCount", 0) for container in status.get("containerStatuses") or ()], default=0)
    if not containers:
        return regular, 0
    sidecars = {container["name"] for container in containers if container.get("restartPolicy") == "Always"}
    statuses = status.get("initContainerStatuses") or ()
    return regular, max([container.get("restartCount", 0) for container in statuses if container["name"] in sidecars], default=0)


def _compare(one: _Facts, other: _Facts) -> int:
    """Negative when ``one`` goes first."""
    if one.first != other.first:
        return -1 if one.first < other.first else 1
    if one.first[2] and one.ready != other.ready:
        return one.ready[0] - other.ready[0] or (-1 if one.uid < other.uid else 1)
    if one.restarts != other.restarts:
        return -1 if one.restarts > other.restarts else 1
    if one.created != other.created:
        return one.created[0] - other.created[0] or (-1 if one.uid < other.uid else 1)
    return 0


def _age(time_ns: int | None, now_ns: int) -> tuple[int, int]:
    """Return (floor(log2(age)), time). The rank is -1 for an age of zero and -2 for a missing time, which sorts as newest."""
    return (-2, 0) if time_ns is None else (max(now_ns - time_ns, 0).bit_length() - 1, time_ns)
