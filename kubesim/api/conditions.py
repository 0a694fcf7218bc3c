"""Read and set ``status.conditions`` by upstream's rules for transition times.

A condition's ``lastTransitionTime`` moves only when its status changes; reason and message may change without it
(apimachinery/pkg/api/meta/conditions.go). Kinds with a probe or update time pass it among the fields.
"""

from collections.abc import Sequence
from typing import Any

from kubesim._core.api import objects
from kubesim.types import Object

Condition = dict[str, Any]
TRUE, FALSE, UNKNOWN = "True", "False", "Unknown"
conditions_of, get_condition, is_true = objects.conditions_of, objects.get_condition, objects.is_true


def status_of(obj: dict[str, Any], type_: str) -> str:
    """Return "True", "False" or "Unknown". A missing condition is "Unknown"."""
    condition = get_condition(obj, type_)
    return condition["status"] if condition else UNKNOWN


def set_condition(conditions: Sequence[Condition] | None, condition: Condition, now: str) -> Sequence[Condition]:
    """Return a new list in which ``condition`` replaces the condition of its type, or is appended. Return the same list if nothing changes.

    If the status changes, ``lastTransitionTime`` is taken from ``condition``, or else is ``now``. Otherwise the old time is kept.
    """
    current = conditions or []
    for index, old in enumerate(current):
        if old["type"] == condition["type"]:
            status_changed = old["status"] != condition["status"]
            time = condition.get("lastTransitionTime", now) if status_changed else old.get("lastTransitionTime", now)
            new = {**condition, "lastTransitionTime": time}
            return current if new == old else [*current[:index], new, *current[index + 1 :]]
    return [*current, {**condition, "lastTransitionTime": condition.get("lastTransitionTime", now)}]


def is_down(node: Object) -> bool:
    """Whether a Node has a Ready condition that is not True."""
    return any(each.get("type") == "Ready" and each.get("status") in ("False", "Unknown") for each in conditions_of(node))
