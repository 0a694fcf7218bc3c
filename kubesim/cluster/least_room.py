"""Find the least room that the Pods of a run have left on a node, from which a user can tell whether system Pods would fit too."""

from collections import defaultdict
from collections.abc import Iterable
from itertools import accumulate

from kubesim.api.documents import value_at
from kubesim.api.meta import phase_of
from kubesim.api.resources import CPU, MEMORY, node_amounts, pod_requests
from kubesim.report.units import format_amount
from kubesim.types import Object


def least_room(nodes: dict[str, Object], pods: Iterable[Object]) -> str:
    """Return the least CPU and the least memory that these Pods have left free on any of their nodes, as in "cpu 500m, memory 2Gi"."""
    pods_by_node = defaultdict(list)
    for pod in pods:
        pods_by_node[pod["spec"]["nodeName"]].append(pod)
    allocatable = {name: node_amounts(nodes[name]["status"].get("allocatable", {})) for name in pods_by_node}
    amounts = []
    for resource in (CPU, MEMORY):
        least = min(allocatable[name].get(resource, 0) - _peak_request(placed, resource) for name, placed in pods_by_node.items())
        amounts.append(f"{resource} {format_amount(resource, max(least, 0))}")
    return ", ".join(amounts)


def _peak_request(pods: list[Object], resource: str) -> int:
    """Return the most of a resource that the Pods of one node have requested at once."""
    changes: list[tuple[str, int]] = []  # a timestamp, and the amount that is taken or given back then
    present_total = 0
    largest_finished = 0
    for pod in pods:
        request = pod_requests(pod["spec"]).get(resource, 0)
        started = value_at(pod, "status.startTime")
        ended = _end_of(pod)
        if phase_of(pod) not in ("Succeeded", "Failed"):
            present_total += request
            changes += [(started, request)] if started else []
        elif started and ended:
            changes += [(started, request), (ended, -request)]
        if phase_of(pod) == "Succeeded":  # timestamps have whole seconds, so ``changes`` does not show a briefer Pod
            largest_finished = max(largest_finished, request)
    # Within a second, the negative amounts come first: a Pod that has taken another's place did not run beside it.
    totals = accumulate(amount for _, amount in sorted(changes))
    return max(present_total, largest_finished, *totals)


def _end_of(pod: Object) -> str:
    """Return the timestamp at which the last container of a Pod has exited, or "" if none has."""
    statuses = value_at(pod, "status.containerStatuses") or ()
    return max((value_at(each, "state.terminated.finishedAt") or "" for each in statuses), default="")
