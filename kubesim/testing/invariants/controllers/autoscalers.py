"""The invariants of HorizontalPodAutoscalers. The metrics are taken from the status."""

from math import ceil

from kubesim.api import meta
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems
from kubesim.testing.invariants.state import AUTOSCALERS, DEPLOYMENTS, REPLICA_SETS, RESOURCES, STATEFUL_SETS, State, Unknown, Write
from kubesim.testing.invariants.terms import count, field, has, is_active, selects
from kubesim.types import Object

checks = Checks("horizontal-pod-autoscaler-controller", AUTOSCALERS)
TARGETS = (DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS, "replicationcontrollers")
TOLERANCE = 0.1


def _clamp(autoscaler: Object, replicas: int) -> int:
    return min(max(replicas, autoscaler["spec"].get("minReplicas", 1)), autoscaler["spec"]["maxReplicas"])


def _target(state: State, autoscaler: Object) -> Object:
    reference = autoscaler["spec"]["scaleTargetRef"]
    resource = RESOURCES.get(reference["kind"], "")
    target = state.get(resource, reference["name"], autoscaler) if resource in TARGETS else None
    if target is None or reference.get("apiVersion") != target["apiVersion"]:
        raise Unknown
    return target


def _scales_within_limits(state: State, write: Write) -> Problems:
    """An autoscaler scales only within its bounds and policies, never from zero, and not during its first stabilization window."""
    autoscaler = state.subject
    if autoscaler is None:
        return
    before, after = write.old["spec"]["replicas"], write.new["spec"]["replicas"]
    behavior = field(autoscaler, "spec", "behavior", "scaleUp" if after > before else "scaleDown", default={})
    if after != _clamp(autoscaler, after):
        yield f"gets {after} replicas, outside minReplicas and maxReplicas"
    if not before and not has(autoscaler, "ScaledToZero"):
        yield "was scaled to zero, so that autoscaling is off"
    if before != _clamp(autoscaler, before):
        return
    if behavior.get("selectPolicy") == "Disabled" or (not behavior and after > max(2 * before, 4)):
        yield f"goes from {before} to {after} replicas, against the scaling policies"
    window = behavior.get("stabilizationWindowSeconds", 300 if after < before else 0)
    is_unscaled = meta.generation_of(write.old) == 1 and not field(autoscaler, "status", "lastScaleTime")
    is_first_target = write.old["metadata"]["creationTimestamp"] <= autoscaler["metadata"]["creationTimestamp"]
    if is_unscaled and is_first_target and state.seconds_since(autoscaler["metadata"]["creationTimestamp"]) < window:
        yield "is scaled within the stabilization window"
    yield from _rate_problems(state, autoscaler, behavior, before, after)


def _rate_problems(state: State, autoscaler: Object, behavior: Object, before: int, after: int) -> Problems:
    """A policy limits the change since the start of its period. So only a first change in the period can be checked by itself."""
    policies = behavior.get("policies") or ()
    # As upstream, the status misses a scaling if its write has failed.
    reported_time = field(autoscaler, "status", "lastScaleTime", default=0)
    seen_ns = state.scaled_ns.get(meta.key_of(autoscaler), 0)
    quiet_seconds = min(state.seconds_since(reported_time), state.seconds_since(seen_ns))
    if policies and all(quiet_seconds > each["periodSeconds"] + 1 for each in policies):
        steps = [each["value"] if each["type"] == "Pods" else before * each["value"] // 100 + 1 for each in policies]
        allowed = min(steps) if behavior.get("selectPolicy") == "Min" else max(steps)
        if abs(after - before) > allowed:
            yield f"goes from {before} to {after} replicas; the policies allow a step of {allowed}"


for _resource in TARGETS:
    checks.at_write(rules.AUTOSCALING, "update", resource=_resource)(_scales_within_limits)


def _usage_ratio(autoscaler: Object) -> float:
    """Return the highest ratio of a utilization to its target."""
    targets = [field(each, "resource", "target", "averageUtilization") for each in autoscaler["spec"].get("metrics") or ()]
    values = [
        field(each, "resource", "current", "averageUtilization") for each in field(autoscaler, "status", "currentMetrics", default=())
    ]
    has_tolerance = any("tolerance" in each for each in field(autoscaler, "spec", "behavior", default={}).values())
    if not targets or len(values) != len(targets) or None in targets + values or has_tolerance:
        raise Unknown
    return max(value / target for value, target in zip(values, targets, strict=True))


@checks.at_write(rules.AUTOSCALING, "status")
def _scales_towards_the_target(state: State, write: Write) -> Problems:
    """An autoscaler scales down only below its target with no metric missing, and up only above its target."""
    autoscaler = write.new
    before, after = count(autoscaler, "currentReplicas"), count(autoscaler, "desiredReplicas")
    if not state.earlier or before != _clamp(autoscaler, before) or after == before:
        return
    if after < before and any(not each.get("type") for each in field(autoscaler, "status", "currentMetrics", default=())):
        yield "has scaled down while a metric is missing"
        return
    # Upstream multiplies the ratio by the Pods, not by the replicas. So missing or surplus Pods may reverse the direction.
    ratio = _usage_ratio(autoscaler)
    if after < before and ratio >= 1 - TOLERANCE and _active_count(state, autoscaler) >= before:
        yield f"has scaled down at {ratio:.2f} of its target"
    if after > before and "behavior" in autoscaler["spec"] and ratio <= 1 + TOLERANCE and _active_count(state, autoscaler) <= before:
        yield f"has scaled up at {ratio:.2f} of its target"


def _active_count(state: State, autoscaler: Object) -> int:
    target = _target(state, autoscaler)
    return sum(is_active(pod) and selects(target, pod) for pod in state.all("pods", target))


@checks.final(rules.AUTOSCALING)
def _has_reached_the_target(state: State, autoscaler: Object) -> Problems:
    """The target's replicas are within the bounds, and fit the reported utilization once all its Pods are ready."""
    target = _target(state, autoscaler)
    replicas = target["spec"]["replicas"]
    if not replicas:
        return
    if replicas != _clamp(autoscaler, replicas):
        yield f"leaves {replicas} replicas, outside minReplicas and maxReplicas"
        return
    pods = [pod for pod in state.all("pods", target) if selects(target, pod)]
    are_all_ready = all(is_active(pod) and has(pod, "Ready") for pod in pods)
    if len(pods) != replicas or not are_all_ready or not has(autoscaler, "ScalingActive"):
        return
    ratio = _usage_ratio(autoscaler)
    wanted = _clamp(autoscaler, ceil(ratio * replicas))
    policy = field(autoscaler, "spec", "behavior", "scaleUp" if wanted > replicas else "scaleDown", "selectPolicy")
    if abs(ratio - 1) > TOLERANCE + 0.01 and wanted != replicas and policy != "Disabled":
        yield f"leaves {replicas} replicas at {ratio:.2f} of its target; expected {wanted}"
