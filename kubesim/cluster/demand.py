"""The demand on one workload for one metric, which its serving replicas share equally."""

import math
from collections.abc import Callable

from kubesim.api import quantity
from kubesim.kernel.loop import PRIORITY_STANDING, Kernel
from kubesim.kernel.time import SECOND
from kubesim.observe.replicas import Group
from kubesim.types import Object
from kubesim.workload.amounts import Function, Steps, read_amount

SAMPLE_NS = 15 * SECOND  # the period of a metrics server


def container_of(pod: Object, name: str) -> Object:
    """The container that does a Pod's work: the named one, else the first."""
    containers: list[Object] = pod["spec"]["containers"]
    return next((each for each in containers if each["name"] == name), containers[0])


class Demand:
    """A value that changes in steps: a function is sampled every 15 seconds, a series at its own times.

    Attributes:
        container: The name of the container that uses it; empty for the first.
        pods: The serving Pods, by uid.
        log: Rows of (time_ns, demand, the capacity of the serving Pods), one for each change.
        on_change: Called when the value or the serving Pods have changed.
    """

    def __init__(self, kernel: Kernel, group: Group, metric: str) -> None:
        self.group, self.metric = group, metric
        self.value = 0.0
        self.container = ""
        self.pods: dict[str, Object] = {}
        self.log: list[tuple[int, float, float]] = []
        self.on_change: list[Callable[[], object]] = []
        self._kernel = kernel
        self._replica_capacity: float | None = None
        self._capacities: dict[str, int] = {}  # thousandths by uid, of the serving Pods that have a bound
        self._capacity = 0  # their sum
        self._timer = 0
        group.listeners += (self._on_pod,)

    def set(self, source: Steps | Function, origin_ns: int, pods: list[Object], container: str, capacity: float | None) -> None:
        """Follow a source whose time 0 is ``origin_ns``. ``pods`` serve now, and each can serve ``capacity``."""
        earlier = self._timer
        self._sample(source, origin_ns)
        self._kernel.cancel(earlier)
        self.container, self._replica_capacity = container, capacity
        for pod in pods:
            self._count(pod, True)
        self._changed()

    @property
    def varies(self) -> bool:
        """Whether time alone may change the value."""
        return bool(self._timer)

    def total(self) -> int:
        """The whole demand, in thousandths."""
        return round(self.value * 1000)

    def share(self) -> int:
        """What each serving replica gets, in thousandths."""
        return round(self.value * 1000 / (len(self.pods) or 1))

    def _sample(self, source: Steps | Function, origin_ns: int) -> None:
        offset_ns = self._kernel.now_ns - origin_ns
        value, next_ns = source.at(offset_ns) if isinstance(source, Steps) else (self._call(source, offset_ns), offset_ns + SAMPLE_NS)
        self._timer = 0
        if next_ns is not None:
            self._timer = self._kernel.at(origin_ns + next_ns, self._sample, source, origin_ns, priority=PRIORITY_STANDING)
        if value != self.value:
            self.value = value
            self._changed()

    def _call(self, function: Function, offset_ns: int) -> float:
        result = function(offset_ns / SECOND)
        try:
            return read_amount(result)
        except ValueError as error:
            raise ValueError(f"the demand for {self.metric} at {offset_ns / SECOND:g} s is {result!r}; {error}") from None

    def _on_pod(self, pod: Object, serves: bool) -> None:
        self._count(pod, serves)
        self._changed()

    def _count(self, pod: Object, serves: bool) -> None:
        uid = pod["metadata"]["uid"]
        self.pods.pop(uid, None)
        self._capacity -= self._capacities.pop(uid, 0)
        if serves:
            self.pods[uid] = pod
            if (capacity := self._capacity_of(pod)) is not None:
                self._capacities[uid] = capacity
                self._capacity += capacity

    def _capacity_of(self, pod: Object) -> int | None:
        """The thousandths that a replica can serve: as given, else its limit, else its request. None is no bound."""
        if self._replica_capacity is not None:
            return round(self._replica_capacity * 1000)
        resources = container_of(pod, self.container).get("resources") or {}
        amount = (resources.get("limits") or {}).get(self.metric) or (resources.get("requests") or {}).get(self.metric)
        return None if amount is None else quantity.milli_value(quantity.as_text(amount))

    def _changed(self) -> None:
        now_ns = self._kernel.now_ns
        if self.log and self.log[-1][0] == now_ns:
            self.log.pop()
        self.log.append((now_ns, self.value, math.inf if len(self._capacities) < len(self.pods) else self._capacity / 1000))
        for listener in self.on_change:
            listener()
