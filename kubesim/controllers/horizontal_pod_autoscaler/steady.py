"""Follow a changing demand between two full evaluations of an autoscaler, in constant time and without writes."""

from collections.abc import Sequence

from kubesim.api.meta import key_of
from kubesim.controllers.contract import Result, View
from kubesim.controllers.horizontal_pod_autoscaler.behaviour import PERIOD_NS, History
from kubesim.controllers.horizontal_pod_autoscaler.replicas import Estimate
from kubesim.kernel.time import MINUTE
from kubesim.types import Object

# Refresh the status if a metric differs from it by more than this fraction or has settled at a new value, at most once per period.
STATUS_TOLERANCE = 0.25
STATUS_PERIOD_NS = 5 * MINUTE
IDLE, MOVING = Result((), PERIOD_NS, True), Result((), PERIOD_NS)


class Steady:
    """The result of a full evaluation that changed nothing. It is valid while the Pods, the target and the spec stay the same."""

    def __init__(self, spec: Object, resource: str, target: Object, history: History, estimates: Sequence[Estimate]) -> None:
        self.is_idle = True  # no window or policy holds a change back
        self._spec, self._history, self._estimates = spec, history, estimates
        self._resource, self._key, self._target = resource, key_of(target), target
        self._current: int = target["spec"].get("replicas", 1)
        self._shown = self._values = [estimate.value() for estimate in estimates]
        self._shown_ns = self._changed_ns = history.now_ns

    def result(self, autoscaler: Object, view: View, now_ns: int) -> Result | None:
        """Decide as a full evaluation would. Returns None if one is needed: to scale, or to refresh the status."""
        spec, history, current = autoscaler["spec"], self._history, self._current
        if (spec is not self._spec and spec != self._spec) or view.get(self._resource, self._key) is not self._target:
            return None
        values = [estimate.value() for estimate in self._estimates]
        if values != self._values:
            self._values, self._changed_ns = values, now_ns
        if now_ns - self._shown_ns >= STATUS_PERIOD_NS and self._is_stale(now_ns):
            return None
        wanted = max([estimate.replicas(value) for estimate, value in zip(self._estimates, values)])
        history.look(now_ns)
        stable, _ = history.stabilized(spec, current, wanted)
        if stable != current and history.limited(spec, current, stable)[0] != current:
            return None
        self.is_idle = stable == wanted and (stable == current or not history.counts_changes(spec))
        return IDLE if self.is_idle else MOVING

    def _is_stale(self, now_ns: int) -> bool:
        if now_ns - self._changed_ns >= STATUS_PERIOD_NS:
            return self._values != self._shown
        return any(abs(value - shown) > STATUS_TOLERANCE * shown for value, shown in zip(self._values, self._shown))
