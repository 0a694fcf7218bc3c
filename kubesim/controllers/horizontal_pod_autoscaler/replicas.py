"""Computes the replica count that one metric of a HorizontalPodAutoscaler calls for.

    ratio = utilization in whole percent (or mean usage in whole milli-units) / target
    replicas = ceil(ratio * number of measured Pods)

The replica count does not change while the ratio is within the tolerances. Pods without a metric sample dampen a change. When scaling up
they count as idle, as do unready Pods, and when scaling down they count as busy.

``PodsEstimate`` and ``TotalEstimate`` go through the Pods once, when they are created. They can then compute the replicas for a changing
load without visiting the Pods again.

Upstream: pkg/controller/podautoscaler (replica_calculator.go, metrics/utilization.go). Unlike upstream's, a sample here is instantaneous
and not an average over a window.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from math import ceil

from kubesim.api import quantity, resources
from kubesim.api.conditions import is_true
from kubesim.controllers.common.owned_pods import ready_condition, ready_since_ns
from kubesim.controllers.horizontal_pod_autoscaler.usage import Sample, in_thousandths
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.types import Object

CPU_INITIALIZATION_NS = 5 * MINUTE  # --horizontal-pod-autoscaler-cpu-initialization-period
READINESS_DELAY_NS = 30 * SECOND  # --horizontal-pod-autoscaler-initial-readiness-delay
Samples = Mapping[str, Sequence[Sample]]  # Pod name -> the samples of its containers
Tolerances = tuple[float, float]  # the lowest and highest ratio at which the replica count does not change


class MetricUnavailable(Exception):
    """Raised when a metric is unavailable. The message is upstream's."""


class PodsEstimate:
    """Computes the replicas for a Resource, ContainerResource or Pods metric. Raises MetricUnavailable if that is impossible.

    ``source`` is the metric's entry in the HorizontalPodAutoscaler's spec, and ``current`` is the current replica count.
    """

    def __init__(
        self,
        source: Object,
        pods: Sequence[Object],
        samples: Samples,
        current: int,
        tolerances: Tolerances,
        now_ns: int,
        *,
        counts_overhead: bool = True,
    ) -> None:
        self._resource = source.get("name", "")
        self._counts_overhead = counts_overhead
        self._current = current
        self._tolerances = tolerances
        measured, unready, unsampled = _group_pods(pods, samples, self._resource == "cpu", now_ns)
        if not measured:
            raise MetricUnavailable("did not receive metrics for targeted pods (pods might be unready)")
        metric_target = source["target"]
        self._is_utilization = "averageValue" not in metric_target
        self._target: int = metric_target["averageUtilization"] if self._is_utilization else _milli(metric_target["averageValue"])
        weights = {pod["metadata"]["name"]: self._weight(pod, source.get("container", "")) for pod in pods}
        self._samples = list(Counter(sample for name in measured for sample in samples[name]).items())  # (distinct sample, its count)
        self._count = len(measured)
        self._weight_sum = sum(weights[name] for name in measured)
        if not self._weight_sum:
            raise MetricUnavailable("no metrics returned matched known pods")
        # The Pods without a usable sample, as (count, weight, assumed usage), for each scaling direction.
        self._unmeasured_up = len(unready) + len(unsampled), sum(weights[name] for name in (*unready, *unsampled)), 0
        self._unmeasured_down = (
            len(unsampled),
            sum(weights[name] for name in unsampled),
            sum(self._assumed_busy_usage(weights[name]) for name in unsampled),
        )

    def _weight(self, pod: Object, container: str) -> int:
        """Return a Pod's share of the denominator: its request for a utilization target, or 1 for an average value."""
        return _request(pod, self._resource, container, self._counts_overhead) if self._is_utilization else 1

    def _assumed_busy_usage(self, weight: int) -> int:
        """Return the usage that is assumed for a Pod without a sample when scaling down."""
        return weight * max(100, self._target) // 100 if self._is_utilization else self._target

    def _in_target_unit(self, used: int, weight: int) -> int:
        """Convert total usage to the target's unit: percent of requests, or mean per Pod."""
        return used * 100 // weight if self._is_utilization else used // weight

    def value(self) -> int:
        """Return the current total usage of the measured Pods, in milli-units."""
        return sum([count * sample.value() for sample, count in self._samples])

    def replicas(self, used: int) -> int:
        """Return the replica count for the total usage ``used``, as ``value`` returns it."""
        ratio = self._in_target_unit(used, self._weight_sum) / self._target
        if ratio > 1:
            count, weight, assumed = self._unmeasured_up
        elif ratio < 1:
            count, weight, assumed = self._unmeasured_down
        else:
            count = weight = assumed = 0
        damped = self._in_target_unit(used + assumed, self._weight_sum + weight) / self._target if count else ratio
        replicas = ceil(damped * (self._count + count))
        # The usage assumed for unmeasured Pods must not reverse the direction of scaling.
        reverses_direction = count and ((damped - 1) * (ratio - 1) < 0 or (damped - 1) * (replicas - self._current) < 0)
        lowest, highest = self._tolerances
        return self._current if reverses_direction or lowest <= damped <= highest else replicas

    def metric_status(self, used: int) -> Object:
        """Return the MetricValueStatus for the total usage ``used``."""
        mean = quantity.from_milli(used // self._count, quantity.BINARY if self._resource == "memory" else quantity.DECIMAL)
        return {
            "averageValue": mean,
            **({"averageUtilization": self._in_target_unit(used, self._weight_sum)} if self._is_utilization else {}),
        }


class TotalEstimate:
    """Computes the replicas for an Object or External metric, which is one number for the whole workload.

    ``value()`` reads the metric in milli-units. ``observed`` is the scale target's ``status.replicas``.
    """

    def __init__(
        self, metric_target: Object, value: Callable[[], int], pods: Sequence[Object], current: int, observed: int, tolerances: Tolerances
    ) -> None:
        self.value = value
        self._current = current
        self._observed = observed
        self._tolerances = tolerances
        self._is_average = metric_target["type"] == "AverageValue"
        self._target = _milli(metric_target["averageValue" if self._is_average else "value"])
        self._ready_count = sum(pod["status"].get("phase") == "Running" and is_true(pod, "Ready") for pod in pods)

    def replicas(self, value: int) -> int:
        """Return the replica count for this value of the metric."""
        if not (self._observed if self._is_average else self._current):  # scaling from zero
            return ceil(value / self._target)
        ratio = value / (self._target * self._observed if self._is_average else self._target)
        if self._tolerances[0] <= ratio <= self._tolerances[1]:
            return self._observed if self._is_average else self._current
        return ceil(value / self._target if self._is_average else ratio * self._ready_count)

    def metric_status(self, value: int) -> Object:
        """Return the MetricValueStatus for this value of the metric."""
        if self._is_average:
            return {"averageValue": quantity.from_milli(ceil(value / max(self._observed, 1)))}
        return {"value": quantity.from_milli(value)}


Estimate = PodsEstimate | TotalEstimate


def cpu_sample_counts_later(pod: Object, now_ns: int) -> bool:
    """Whether a Pod's CPU sample is ignored now, but will be used once its CPU initialization period has passed."""
    return _is_warming_up(pod, now_ns) and not _is_warming_up(pod, now_ns + CPU_INITIALIZATION_NS)


def _group_pods(pods: Sequence[Object], samples: Samples, is_cpu: bool, now_ns: int) -> tuple[list[str], list[str], list[str]]:
    """Return the names of the measured Pods, the unready Pods and those without a sample. Failed and terminating Pods are skipped."""
    measured, unready, unsampled = [], [], []
    for pod in pods:
        name, phase = pod["metadata"]["name"], pod["status"].get("phase")
        if phase == "Failed" or pod["metadata"].get("deletionTimestamp"):
            continue
        if phase == "Pending" or (name in samples and is_cpu and _is_warming_up(pod, now_ns)):
            unready.append(name)
        elif name in samples:
            measured.append(name)
        else:
            unsampled.append(name)
    return measured, unready, unsampled


def _is_warming_up(pod: Object, now_ns: int) -> bool:
    """Whether to ignore a Pod's CPU: it is unready, and is either in its initialization period or has never been ready."""
    condition, start = ready_condition(pod), pod["status"].get("startTime")
    if condition is None or not start:
        return True
    start_ns = parse_time(start)
    if condition["status"] != "False":
        return False
    return now_ns < start_ns + CPU_INITIALIZATION_NS or ready_since_ns(pod) < start_ns + READINESS_DELAY_NS


def _request(pod: Object, resource: str, container: str, counts_overhead: bool) -> int:
    """Return a Pod's request for ``resource`` in milli-units. Raises MetricUnavailable if it has none.

    If ``container`` is given, this is that container's request. Otherwise it is the pod-level request, or else the sum over all containers.
    """
    name = pod["metadata"]["name"]
    if not container and any(map(resources.is_pod_level, resources.quantities_of(pod["spec"], "requests"))):
        pod_requests = resources.pod_requests(pod["spec"] if counts_overhead else {**pod["spec"], "overhead": {}})
        if resource not in pod_requests:
            raise MetricUnavailable(f"missing pod-level request for {resource} in Pod {name}")
        return in_thousandths(resource, pod_requests[resource])
    containers = [each for each in resources.containers_and_sidecars(pod) if container in ("", each["name"])]
    if not containers:
        raise MetricUnavailable(f"container {container} not found in Pod {name}")
    for each in containers:
        if resource not in resources.quantities_of(each, "requests"):
            raise MetricUnavailable(f"missing request for {resource} in container {each['name']} of Pod {name}")
    return sum(_milli(resources.quantities_of(each, "requests")[resource]) for each in containers)


def _milli(amount: str) -> int:
    return quantity.milli_value(quantity.as_text(amount))
