"""Normalizes an HPA recommendation: applies stabilization windows, then scaling rate limits, then the replica bounds.

Without ``spec.behavior``, the highest recommendation of the last five minutes applies, and one sync scales up to at most max(2 x current,
4). With it, each direction has its own window and its Pods or Percent policies.

Upstream: pkg/controller/podautoscaler/horizontal.go (normalizeDesiredReplicas, normalizeDesiredReplicasWithBehaviors).
"""

from dataclasses import dataclass
from math import ceil

from kubesim.api import quantity
from kubesim.kernel.time import SECOND
from kubesim.types import Object

PERIOD_NS = 15 * SECOND  # the HPA sync period
DOWN_WINDOW_SECONDS = 300
TOLERANCE = "0.1"
UP, DOWN = "scaleUp", "scaleDown"
MESSAGES = {
    "ReadyForNewScale": "recommended size matches current size",
    "ScaleUpStabilized": "recent recommendations were lower than current one, applying the lowest recent recommendation",
    "ScaleDownStabilized": "recent recommendations were higher than current one, applying the highest recent recommendation",
    "DesiredWithinRange": "the desired count is within the acceptable range",
    "ScaleUpLimit": "the desired replica count is increasing faster than the maximum scale rate",
    "ScaleDownLimit": "the desired replica count is decreasing faster than the maximum scale rate",
    "TooManyReplicas": "the desired replica count is more than the maximum replica count",
    "TooFewReplicas": "the desired replica count is less than the minimum replica count",
}


def tolerances(spec: Object) -> tuple[float, float]:
    """Return the lowest and highest ratio of usage to target at which the HPA does not scale."""
    return 1 - _tolerance(spec, DOWN), 1 + _tolerance(spec, UP)


def _tolerance(spec: Object, direction: str) -> float:
    text = quantity.as_text(_rules(spec, direction).get("tolerance", TOLERANCE))
    return quantity.parse(text).nanos / quantity.NANO


def _rules(spec: Object, direction: str) -> Object:
    return (spec.get("behavior") or {}).get(direction) or {}


@dataclass(slots=True)
class _ScaleEvent:
    time_ns: int
    change: int  # in replicas; negative for a scale-down
    is_outdated: bool = False  # the next event of its direction may take its place


class History:
    """An HPA's recent recommendations and scale events. The initial replica count is its first recommendation."""

    __slots__ = ("_has_recommendation", "_recommendations", "_scale_events", "now_ns")

    def __init__(self, current: int, now_ns: int) -> None:
        self.now_ns = now_ns  # time of the last evaluation
        self._recommendations = [(now_ns, current)]  # (time, replicas) of each recommendation
        self._has_recommendation = False  # whether the last evaluation made a recommendation
        self._scale_events: dict[str, list[_ScaleEvent]] = {UP: [], DOWN: []}

    def begin_evaluation(self, now_ns: int) -> None:
        """Start an evaluation.

        Unlike upstream, the controller skips the periodic syncs while nothing changes. They would have repeated the last recommendation,
        so its time is moved forward to one sync period ago.
        """
        if self._has_recommendation:
            self._recommendations[-1] = (now_ns - PERIOD_NS, self._recommendations[-1][1])
        self.now_ns, self._has_recommendation = now_ns, False

    def record_scale_event(self, spec: Object, change: int) -> None:
        """Record a scale event of ``change`` replicas (storeScaleEvent).

        It overwrites the last stored event of its direction that this direction's policies no longer need. As upstream, that event is
        lost even if a longer policy of the other direction would still count it.
        """
        if not spec.get("behavior"):
            return
        direction = UP if change > 0 else DOWN
        events = self._scale_events[direction]
        longest_ns = max((each["periodSeconds"] for each in _rules(spec, direction).get("policies", ())), default=0) * SECOND
        for event in events:
            # A real sync comes slightly more than a period after the last one, so an event of exactly that age is outdated.
            event.is_outdated |= event.time_ns <= self.now_ns - longest_ns
        outdated = [index for index, event in enumerate(events) if event.is_outdated]
        if outdated:
            events[outdated[-1]] = _ScaleEvent(self.now_ns, change)
        else:
            events.append(_ScaleEvent(self.now_ns, change))

    def stabilize(self, spec: Object, current: int, proposed: int) -> tuple[int, str]:
        """Record a recommendation. Return the stabilized count and the reason for the AbleToScale condition."""
        self._has_recommendation = True
        recommendations = self._recommendations
        if recommendations and recommendations[-1][1] == proposed:  # of consecutive equal recommendations, only the last matters
            recommendations.pop()
        lowest = highest = proposed
        if recommendations:
            up_window_start_ns = self.now_ns - _rules(spec, UP).get("stabilizationWindowSeconds", 0) * SECOND
            down_window_start_ns = self.now_ns - _rules(spec, DOWN).get("stabilizationWindowSeconds", DOWN_WINDOW_SECONDS) * SECOND
            recommendations[:] = [entry for entry in recommendations if entry[0] > min(up_window_start_ns, down_window_start_ns)]
            lowest = min([proposed, *(count for time_ns, count in recommendations if time_ns > up_window_start_ns)])
            highest = max([proposed, *(count for time_ns, count in recommendations if time_ns > down_window_start_ns)])
        recommendations.append((self.now_ns, proposed))
        stable = min(max(current, lowest), highest) if spec.get("behavior") else highest
        if stable == proposed:
            return stable, "ReadyForNewScale"
        return stable, ("ScaleUpStabilized" if stable < proposed else "ScaleDownStabilized")

    def apply_limits(self, spec: Object, current: int, proposed: int) -> tuple[int, str]:
        """Apply the rate limits and replica bounds. Return the count and the reason for the ScalingLimited condition."""
        min_replicas, max_replicas = spec.get("minReplicas", 1), spec["maxReplicas"]
        if spec.get("behavior"):
            rate_min, rate_max = self._rate_limit(_rules(spec, DOWN), current, -1), self._rate_limit(_rules(spec, UP), current, 1)
        else:
            rate_min, rate_max = 0, max(2 * current, 4)
        if proposed > min(rate_max, max_replicas):
            return (rate_max, "ScaleUpLimit") if rate_max < max_replicas else (max_replicas, "TooManyReplicas")
        if proposed < max(rate_min, min_replicas):
            return (rate_min, "ScaleDownLimit") if rate_min > min_replicas else (min_replicas, "TooFewReplicas")
        return proposed, "DesiredWithinRange"

    def has_recent_scale_events(self, spec: Object) -> bool:
        """Whether a scale event is still within a policy's period, so that the limit will change with time."""
        policies = [policy for direction in (UP, DOWN) for policy in _rules(spec, direction).get("policies", ())]
        return any(self._recent_changes(policy["periodSeconds"]) for policy in policies)

    def _rate_limit(self, rules: Object, current: int, sign: int) -> int:
        """Return the furthest replica count that one direction's policies allow now. ``sign`` is 1 for up and -1 for down."""
        if rules["selectPolicy"] == "Disabled":
            return current
        steps = [sign * (self._policy_limit(policy, current, sign) - current) for policy in rules["policies"]]
        return current + sign * max(0, min(steps) if rules["selectPolicy"] == "Min" else max(steps))

    def _policy_limit(self, policy: Object, current: int, sign: int) -> int:
        """Return the replica count that one policy allows, starting from the count at the beginning of the policy's period.

        A Pods policy adds or subtracts its value. A Percent policy multiplies by (1 ± value / 100) in float64 and rounds away from the
        start.
        """
        start = current - sum(self._recent_changes(policy["periodSeconds"]))
        step: int = sign * policy["value"]
        if policy["type"] == "Pods":
            return start + step
        return ceil(start * (1 + step / 100)) if sign > 0 else int(start * (1 + step / 100))

    def _recent_changes(self, seconds: int) -> list[int]:
        """Return the changes in replicas of the stored events of the last ``seconds``, in both directions."""
        start_ns = self.now_ns - seconds * SECOND
        return [event.change for events in self._scale_events.values() for event in events if event.time_ns > start_ns]
