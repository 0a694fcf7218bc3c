"""Normalizes an HPA recommendation: applies stabilization windows, then scaling rate limits, then the replica bounds.

Without ``spec.behavior``, the highest recommendation of the last five minutes applies, and one sync scales up to at most max(2 x current,
4). With it, each direction has its own window and its Pods or Percent policies.

Upstream: pkg/controller/podautoscaler/horizontal.go (normalizeDesiredReplicas, normalizeDesiredReplicasWithBehaviors).
"""

from math import ceil

from kubesim.api import quantity
from kubesim.api.kinds.horizontalpodautoscaler import PERIOD_SECONDS_MAX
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
    """The ratios of usage and target between which the autoscaler does not act."""
    down, up = (quantity.parse(quantity.as_text(_rules(spec, way).get("tolerance", TOLERANCE))).nanos / quantity.NANO for way in (DOWN, UP))
    return 1 - down, 1 + up


def _rules(spec: Object, way: str) -> Object:
    return (spec.get("behavior") or {}).get(way) or {}


class History:
    """An HPA's recent recommendations and scale events. The initial replica count is its first recommendation."""

    __slots__ = ("_changes", "_recommended", "_stands", "now_ns")

    def __init__(self, current: int, now_ns: int) -> None:
        self.now_ns = now_ns  # time of the last evaluation
        self._recommended = [(now_ns, current)]
        self._stands = False  # whether the last evaluation made a recommendation
        self._changes: list[tuple[int, int]] = []  # when, and by how many

    def look(self, now_ns: int) -> None:
        """Start an evaluation. Syncs skipped since the last one, because nothing changed, count as repeating its recommendation."""
        if self._stands:
            self._recommended[-1] = (now_ns - PERIOD_NS, self._recommended[-1][1])
        self.now_ns, self._stands = now_ns, False

    def scaled(self, change: int) -> None:
        """Record a scale event of ``change`` replicas."""
        self._changes = [*self._recent(self._changes, PERIOD_SECONDS_MAX), (self.now_ns, change)]

    def stabilized(self, spec: Object, current: int, wanted: int) -> tuple[int, str]:
        """Record a recommendation. Return the stabilized count and the reason for the AbleToScale condition."""
        self._stands = True
        recommended = self._recommended
        if recommended and recommended[-1][1] == wanted:  # of equal ones in a row, only the last matters to a window
            recommended.pop()
        lowest = highest = wanted
        if recommended:
            up_ns = self.now_ns - _rules(spec, UP).get("stabilizationWindowSeconds", 0) * SECOND
            down_ns = self.now_ns - _rules(spec, DOWN).get("stabilizationWindowSeconds", DOWN_WINDOW_SECONDS) * SECOND
            recommended[:] = [entry for entry in recommended if entry[0] > min(up_ns, down_ns)]
            lowest = min([wanted, *(count for time_ns, count in recommended if time_ns > up_ns)])
            highest = max([wanted, *(count for time_ns, count in recommended if time_ns > down_ns)])
        recommended.append((self.now_ns, wanted))
        stable = min(max(current, lowest), highest) if spec.get("behavior") else highest
        return stable, "ReadyForNewScale" if stable == wanted else "ScaleUpStabilized" if stable < wanted else "ScaleDownStabilized"

    def limited(self, spec: Object, current: int, wanted: int) -> tuple[int, str]:
        """Apply the rate limits and replica bounds. Return the count and the reason for the ScalingLimited condition."""
        low, high = spec.get("minReplicas") or 1, spec["maxReplicas"]
        if spec.get("behavior"):
            least, most = self._farthest(_rules(spec, DOWN), current, -1), self._farthest(_rules(spec, UP), current, 1)
        else:
            least, most = 0, max(2 * current, 4)
        if wanted > min(most, high):
            return (most, "ScaleUpLimit") if most < high else (high, "TooManyReplicas")
        if wanted < max(least, low):
            return (least, "ScaleDownLimit") if least > low else (low, "TooFewReplicas")
        return wanted, "DesiredWithinRange"

    def counts_changes(self, spec: Object) -> bool:
        """Whether a scale event is still within a policy's period, so that the limit will change with time."""
        policies = [policy for way in (UP, DOWN) for policy in _rules(spec, way).get("policies", ())]
        return any(self._recent(self._changes, policy["periodSeconds"]) for policy in policies)

    def _farthest(self, rules: Object, current: int, sign: int) -> int:
        """Return the furthest replica count that one direction's policies allow now."""
        if rules["selectPolicy"] == "Disabled":
            return current
        steps = [sign * (self._allowed(policy, current, sign) - current) for policy in rules["policies"]]
        return current + sign * max(0, min(steps) if rules["selectPolicy"] == "Min" else max(steps))

    def _allowed(self, policy: Object, current: int, sign: int) -> int:
        """From the size at the start of the period: ± Pods, or × (1 ± percent / 100) in float64, rounded away from it."""
        start = current - sum(change for _, change in self._recent(self._changes, policy["periodSeconds"]))
        step: int = sign * policy["value"]
        if policy["type"] == "Pods":
            return start + step
        return ceil(start * (1 + step / 100)) if sign > 0 else int(start * (1 + step / 100))

    def _recent(self, entries: list[tuple[int, int]], seconds: int) -> list[tuple[int, int]]:
        return [entry for entry in entries if entry[0] > self.now_ns - seconds * SECOND]
