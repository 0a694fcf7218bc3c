"""How many Pods one metric asks for.

    ratio = utilization in whole percent (or mean usage in whole thousandths) / target        in float64
    replicas = ceil(ratio * Pods that were measured)                                          unless the ratio is within the tolerances

Pods without a sample damp the change: on the way up they count as idle, as do unready ones; on the way down they count as busy.
An estimate sums up the Pods once. After that, it can follow a changing demand in constant time.

Upstream: pkg/controller/podautoscaler (replica_calculator.go, metrics/utilization.go). A sample is of one instant, not of a window.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from math import ceil

from kubesim.api import quantity, resources
from kubesim.api.conditions import is_true
from kubesim.controllers.horizontal_pod_autoscaler.usage import Sample, in_thousandths
from kubesim.controllers.owned_pods import ready_condition, ready_since_ns
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.types import Object

WARM_UP_NS = 5 * MINUTE  # --horizontal-pod-autoscaler-cpu-initialization-period
FIRST_READINESS_NS = 30 * SECOND  # --horizontal-pod-autoscaler-initial-readiness-delay
Samples = Mapping[str, Sequence[Sample]]  # of the containers, by the name of the Pod
Tolerances = tuple[float, float]  # the ratios between which nothing changes


class NoMetric(Exception):
    """Why a metric is not available, in upstream's words."""


class PodsEstimate:
    """The replicas for a Resource, ContainerResource or Pods metric. Raises NoMetric."""

    def __init__(self, source: Object, pods: Sequence[Object], samples: Samples, current: int, tolerances: Tolerances, now_ns: int) -> None:
        self._resource, self._current, self._tolerances = source.get("name", ""), current, tolerances
        measured, unready, silent = _sorted_out(pods, samples, self._resource == "cpu", now_ns)
        if not measured:
            raise NoMetric("did not receive metrics for targeted pods (pods might be unready)")
        goal = source["target"]
        self._is_utilization = "averageValue" not in goal
        self._target: int = goal["averageUtilization"] if self._is_utilization else _milli(goal["averageValue"])
        weights = {pod["metadata"]["name"]: self._weight(pod, source.get("container", "")) for pod in pods}
        self._samples = list(Counter(sample for name in measured for sample in samples[name]).items())
        self._count, self._weight_sum = len(measured), sum(weights[name] for name in measured)
        if not self._weight_sum:
            raise NoMetric("no metrics returned matched known pods")
        # The Pods without a usable sample, as (count, weight, assumed usage), for each scaling direction.
        self._going_up = len(unready) + len(silent), sum(weights[name] for name in (*unready, *silent)), 0
        self._going_down = len(silent), sum(weights[name] for name in silent), sum(self._busy(weights[name]) for name in silent)

    def _weight(self, pod: Object, container: str) -> int:
        return _request(pod, self._resource, container) if self._is_utilization else 1

    def _busy(self, weight: int) -> int:
        return weight * max(100, self._target) // 100 if self._is_utilization else self._target

    def _level(self, used: int, weight: int) -> int:
        """Convert total usage to the target's unit: percent of requests, or mean per Pod."""
        return used * 100 // weight if self._is_utilization else used // weight

    def value(self) -> int:
        """What the measured Pods use now, in thousandths."""
        return sum([count * sample.value() for sample, count in self._samples])

    def replicas(self, used: int) -> int:
        """The replicas for a ``value``."""
        ratio = self._level(used, self._weight_sum) / self._target
        count, weight, assumed = self._going_up if ratio > 1 else self._going_down if ratio < 1 else (0, 0, 0)
        damped = self._level(used + assumed, self._weight_sum + weight) / self._target if count else ratio
        replicas = ceil(damped * (self._count + count))
        turns_round = count and ((damped - 1) * (ratio - 1) < 0 or (damped - 1) * (replicas - self._current) < 0)
        return self._current if turns_round or self._tolerances[0] <= damped <= self._tolerances[1] else replicas

    def shown(self, used: int) -> Object:
        """A ``value`` as the status shows it."""
        mean = quantity.from_milli(used // self._count, quantity.BINARY if self._resource == "memory" else quantity.DECIMAL)
        return {"averageValue": mean, **({"averageUtilization": self._level(used, self._weight_sum)} if self._is_utilization else {})}


class TotalEstimate:
    """The replicas for an Object or External metric, which ``value`` reads. ``observed`` is the target's ``status.replicas``."""

    def __init__(
        self, goal: Object, value: Callable[[], int], pods: Sequence[Object], current: int, observed: int, tolerances: Tolerances
    ) -> None:
        self.value = value
        self._current, self._observed, self._tolerances = current, max(observed, 1), tolerances
        self._is_average = goal["type"] == "AverageValue"
        self._target = _milli(goal["averageValue" if self._is_average else "value"])
        self._ready_count = sum(pod["status"].get("phase") == "Running" and is_true(pod, "Ready") for pod in pods)

    def replicas(self, value: int) -> int:
        """The replicas for a ``value``."""
        ratio = value / (self._target * self._observed if self._is_average else self._target)
        if self._tolerances[0] <= ratio <= self._tolerances[1]:
            return self._observed if self._is_average else self._current
        return ceil(value / self._target if self._is_average else ratio * self._ready_count)

    def shown(self, value: int) -> Object:
        """A ``value`` as the status shows it."""
        if self._is_average:
            return {"averageValue": quantity.from_milli(ceil(value / self._observed))}
        return {"value": quantity.from_milli(value)}


Estimate = PodsEstimate | TotalEstimate


def counts_later(pod: Object, now_ns: int) -> bool:
    """Whether the end of a Pod's CPU initialization period will make its CPU sample count, without any change to the Pod."""
    return _is_warming_up(pod, now_ns) and not _is_warming_up(pod, now_ns + WARM_UP_NS)


def _sorted_out(pods: Sequence[Object], used: Samples, is_cpu: bool, now_ns: int) -> tuple[list[str], list[str], list[str]]:
    """Return the names of the measured Pods, the unready Pods and those without a sample. Failed and terminating Pods are skipped."""
    measured, unready, silent = [], [], []
    for pod in pods:
        name, phase = pod["metadata"]["name"], pod["status"].get("phase")
        if phase == "Failed" or pod["metadata"].get("deletionTimestamp"):
            continue
        if phase == "Pending" or (name in used and is_cpu and _is_warming_up(pod, now_ns)):
            unready.append(name)
        elif name in used:
            measured.append(name)
        else:
            silent.append(name)
    return measured, unready, silent


def _is_warming_up(pod: Object, now_ns: int) -> bool:
    """Whether to ignore a Pod's CPU: it is unready, and is either in its initialization period or has never been ready."""
    condition, start = ready_condition(pod), pod["status"].get("startTime")
    if condition is None or not start:
        return True
    start_ns = parse_time(start)
    return condition["status"] == "False" and (now_ns < start_ns + WARM_UP_NS or ready_since_ns(pod) < start_ns + FIRST_READINESS_NS)


def lasting_containers(pod: Object) -> list[Object]:
    """The ordinary containers and the sidecars."""
    spec = pod["spec"]
    return [*spec["containers"], *(each for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always")]


def _request(pod: Object, resource: str, container: str) -> int:
    """Return a request in milli-units: one container's, or for "" the pod-level request or the containers' sum. Raises NoMetric."""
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


def _requests_of(holder: Object) -> Object:
    return (holder.get("resources") or {}).get("requests") or {}


def _milli(amount: str) -> int:
    return quantity.milli_value(quantity.as_text(amount))
