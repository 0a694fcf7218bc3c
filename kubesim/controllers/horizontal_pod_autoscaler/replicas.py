"""How many Pods one metric asks for.

    ratio = utilization in whole percent (or mean usage in whole thousandths) / target        in float64
    replicas = ceil(ratio * Pods that were measured)                                          unless the ratio is within the tolerances

Pods that say nothing make it careful: going up they count as idle, and so do those that are not ready yet; going down they count as busy.

Upstream: pkg/controller/podautoscaler (replica_calculator.go, metrics/utilization.go). A sample is of one instant, not of a window.
"""

from collections.abc import Callable, Mapping, Sequence
from math import ceil

from kubesim.api import quantity, resources
from kubesim.controllers.owned_pods import ready_condition, ready_since_ns
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.types import Object

WARM_UP_NS = 5 * MINUTE  # --horizontal-pod-autoscaler-cpu-initialization-period
FIRST_READINESS_NS = 30 * SECOND  # --horizontal-pod-autoscaler-initial-readiness-delay
Amounts = Mapping[str, int]  # thousandths, by the name of the Pod


class NoMetric(Exception):
    """Why a metric cannot be had, in upstream's words."""


def asked_for(
    source: Object, pods: Sequence[Object], used: Amounts, current: int, is_tolerated: Callable[[float], bool], now_ns: int
) -> tuple[int, Object]:
    """The replicas for a metric of a resource, and its value as a status shows it. Raises NoMetric."""
    measured, unready, silent = _sorted_out(pods, used, source["name"] == "cpu", now_ns)
    if not measured:
        raise NoMetric("did not receive metrics for targeted pods (pods might be unready)")
    goal = _Goal(source, pods)
    ratio = goal.level(measured) / goal.target
    assumed = dict.fromkeys((*unready, *silent), 0) if ratio > 1 else {name: goal.busy(name) for name in silent if ratio < 1}
    careful = goal.level({**measured, **assumed}) / goal.target
    replicas = ceil(careful * (len(measured) + len(assumed)))
    turns_round = bool(assumed) and ((careful - 1) * (ratio - 1) < 0 or (careful - 1) * (replicas - current) < 0)
    return current if is_tolerated(careful) or turns_round else replicas, goal.shown(measured)


def counts_later(pod: Object, now_ns: int) -> bool:
    """Whether the CPU that a Pod uses is going to count by time alone: it has lost its readiness while it was young."""
    return _is_warming_up(pod, now_ns) and not _is_warming_up(pod, now_ns + WARM_UP_NS)


def _sorted_out(pods: Sequence[Object], used: Amounts, is_cpu: bool, now_ns: int) -> tuple[Amounts, list[str], list[str]]:
    """What the Pods use that count, those that are not ready to, and those that say nothing. One that failed or goes is none of them."""
    measured, unready, silent = {}, [], []
    for pod in pods:
        name, phase = pod["metadata"]["name"], pod["status"].get("phase")
        if phase == "Failed" or pod["metadata"].get("deletionTimestamp"):
            continue
        if phase == "Pending" or (name in used and is_cpu and _is_warming_up(pod, now_ns)):
            unready.append(name)
        elif name in used:
            measured[name] = used[name]
        else:
            silent.append(name)
    return measured, unready, silent


def _is_warming_up(pod: Object, now_ns: int) -> bool:
    """Whether a Pod is not ready, and is young or never was."""
    condition, start = ready_condition(pod), pod["status"].get("startTime")
    if condition is None or not start:
        return True
    start_ns = parse_time(start)
    return condition["status"] == "False" and (now_ns < start_ns + WARM_UP_NS or ready_since_ns(pod) < start_ns + FIRST_READINESS_NS)


class _Goal:
    """The target of a metric: percent of the ``requests`` where it has them, else thousandths."""

    def __init__(self, source: Object, pods: Sequence[Object]) -> None:
        self.resource, wish = source["name"], source["target"]
        self.requests: Amounts = {}
        if "averageValue" in wish:
            self.target = _milli(wish["averageValue"])
        else:
            self.target = wish["averageUtilization"]
            self.requests = {pod["metadata"]["name"]: _request(pod, self.resource, source.get("container", "")) for pod in pods}

    def level(self, used: Amounts) -> int:
        """Where some Pods stand, in the unit of the target."""
        if not self.requests:
            return sum(used.values()) // len(used)
        asked = sum(self.requests[name] for name in used)
        if not asked:
            raise NoMetric("no metrics returned matched known pods")
        return sum(used.values()) * 100 // asked

    def busy(self, pod: str) -> int:
        """What a Pod is taken to use that says nothing."""
        return self.requests[pod] * max(100, self.target) // 100 if self.requests else self.target

    def shown(self, used: Amounts) -> Object:
        """For the status."""
        mean = quantity.from_milli(sum(used.values()) // len(used), quantity.BINARY if self.resource == "memory" else quantity.DECIMAL)
        return {"averageValue": mean, "averageUtilization": self.level(used)} if self.requests else {"averageValue": mean}


def lasting_containers(pod: Object) -> list[Object]:
    """The ordinary containers and the sidecars."""
    spec = pod["spec"]
    return [*spec["containers"], *(each for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always")]


def _request(pod: Object, resource: str, container: str) -> int:
    """The thousandths that one container asks for, or ("") the Pod: as a whole, else by all that keep running. Raises NoMetric."""
    name = pod["metadata"]["name"]
    if not container and any(map(resources.is_pod_level, _requests_of(pod["spec"]))):
        whole = resources.pod_requests(pod["spec"])
        if resource not in whole:
            raise NoMetric(f"missing pod-level request for {resource} in Pod {name}")
        return in_thousandths(resource, whole[resource])
    meant = [each for each in lasting_containers(pod) if container in ("", each["name"])]
    if not meant:
        raise NoMetric(f"container {container} not found in Pod {name}")
    for each in meant:
        if resource not in _requests_of(each):
            raise NoMetric(f"missing request for {resource} in container {each['name']} of Pod {name}")
    return sum(_milli(_requests_of(each)[resource]) for each in meant)


def in_thousandths(resource: str, amount: int) -> int:
    """Of millicores, or of whole units of anything else."""
    return amount if resource == "cpu" else amount * 1000


def _requests_of(holder: Object) -> Object:
    return (holder.get("resources") or {}).get("requests") or {}


def _milli(amount: str) -> int:
    return quantity.milli_value(quantity.as_text(amount))
