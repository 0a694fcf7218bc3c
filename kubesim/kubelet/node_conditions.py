"""The four conditions that a kubelet reports for its Node, as pure functions.

Upstream: pkg/kubelet/nodestatus/setters.go.
"""

from collections.abc import Sequence
from functools import lru_cache

from kubesim.kernel.time import format_time
from kubesim.kubelet.eviction.pressure import PRESSURE_MESSAGES, condition_of
from kubesim.types import Object

CONDITIONS = (  # (type, status, reason, message) on a healthy node
    ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
    ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
)
SHUTTING_DOWN = {"status": "False", "reason": "KubeletNotReady", "message": "node is shutting down"}  # overrides fields of Ready
CONDITIONS_CACHE_SIZE = 16


@lru_cache(CONDITIONS_CACHE_SIZE)  # nodes that register in the same second share their conditions
def healthy_conditions(now: str) -> list[Object]:
    """The four conditions of a healthy node, with upstream's reasons and messages."""
    return [
        {"type": type_, "status": status, "lastHeartbeatTime": now, "lastTransitionTime": now, "reason": reason, "message": message}
        for type_, status, reason, message in CONDITIONS
    ]


def own_conditions(pressure: Sequence[str], is_shutting_down: bool, now_ns: int) -> list[Object]:
    """The four conditions as the kubelet observes them. ``pressure`` has the types of the pressure conditions that are True."""
    conditions = []
    for condition in healthy_conditions(format_time(now_ns)):
        if condition["type"] in pressure:
            condition = condition_of(condition["type"], is_true=True, now_ns=now_ns)
        elif condition["type"] == "Ready" and is_shutting_down:
            condition = {**condition, **SHUTTING_DOWN}
        conditions.append(condition)
    return conditions


def has_conditions(status: Object, conditions: Sequence[Object]) -> bool:
    """Whether a Node's status has each of these conditions with the same True or False. Times and reasons are ignored."""
    stored = {each["type"]: each["status"] for each in status.get("conditions") or ()}
    return all(stored.get(each["type"]) == each["status"] for each in conditions)


def with_conditions(status: Object, conditions: Sequence[Object]) -> Object:
    """Return the status with these conditions, followed by its conditions of other types.

    A condition whose True or False does not change keeps its ``lastTransitionTime``.
    """
    old = {condition["type"]: condition for condition in status.get("conditions") or ()}
    merged = []
    for condition in conditions:
        previous = old.pop(condition["type"], None)
        if previous is not None and previous["status"] == condition["status"] and "lastTransitionTime" in previous:
            condition = {**condition, "lastTransitionTime": previous["lastTransitionTime"]}
        merged.append(condition)
    return {**status, "conditions": [*merged, *old.values()]}


def with_ready_conditions(status: Object, now_ns: int) -> Object:
    """The status with the kubelet's four conditions healthy again."""
    return with_conditions(status, healthy_conditions(format_time(now_ns)))


def has_unknown_readiness(conditions: Sequence[Object]) -> bool:
    """Whether the node lifecycle controller has set Ready to Unknown."""
    return any(condition["type"] == "Ready" and condition["status"] == "Unknown" for condition in conditions)


def reported_pressure(status: Object) -> list[str]:
    """The types of the pressure conditions that are True with a kubelet's own reason and message, and so were not set by a client."""
    reported = _without_times(status.get("conditions") or ())
    return [name for name in PRESSURE_MESSAGES if reported.get(name) == _UNHEALTHY[name]]


def has_conditions_of_a_client(status: Object) -> bool:
    """Whether one of the kubelet's four conditions is missing, or has a status, reason and message that no kubelet writes."""
    reported = _without_times(status.get("conditions") or ())
    return any(reported.get(name) not in (_HEALTHY[name], _UNHEALTHY[name]) for name in _HEALTHY)


def _without_times(conditions: Sequence[Object]) -> dict[str, tuple[object, ...]]:
    """Map each condition's type to its status, reason and message."""
    return {each["type"]: (each["status"], each.get("reason"), each.get("message")) for each in conditions}


_HEALTHY = _without_times(own_conditions((), is_shutting_down=False, now_ns=0))
_UNHEALTHY = _without_times(own_conditions(tuple(PRESSURE_MESSAGES), is_shutting_down=True, now_ns=0))
