"""Read and set ``status.conditions`` by upstream's rules for transition times.

A condition's ``lastTransitionTime`` moves only when its status changes; reason and message may change without it
(apimachinery/pkg/api/meta/conditions.go). Kinds with a probe or update time pass it among the fields.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from kubesim.types import Object

Condition = dict[str, Any]
TRUE, FALSE, UNKNOWN = "True", "False", "Unknown"


def get_condition(obj: dict[str, Any], type_: str) -> Condition | None:
    """The condition of this type in ``obj.status``, or None."""
    for condition in (obj.get("status") or {}).get("conditions") or ():
        if condition["type"] == type_:
            found: Condition = condition
            return found
    return None


def status_of(obj: dict[str, Any], type_: str) -> str:
    """ "True", "False" or "Unknown"; "Unknown" also when the condition is not there."""
    condition = get_condition(obj, type_)
    return condition["status"] if condition else UNKNOWN


def is_true(obj: dict[str, Any], type_: str) -> bool:
    """Whether the condition is there and "True"."""
    condition = get_condition(obj, type_)
    return condition is not None and condition["status"] == TRUE


def set_condition(conditions: Sequence[Condition] | None, condition: Condition, now: str) -> Sequence[Condition]:
    """A new list with ``condition`` put in place of the one of its type, or at the end; the same list when nothing changes.

    ``now`` becomes lastTransitionTime when the status differs from before; otherwise the old time is kept. A time
    inside ``condition`` is used in place of ``now``.
    """
    current = conditions or []
    for index, old in enumerate(current):
        if old["type"] == condition["type"]:
            moved = old["status"] != condition["status"]
            time = condition.get("lastTransitionTime", now) if moved else old.get("lastTransitionTime", now)
            new = {**condition, "lastTransitionTime": time}
            return current if new == old else [*current[:index], new, *current[index + 1 :]]
    return [*current, {**condition, "lastTransitionTime": condition.get("lastTransitionTime", now)}]


def types_of(conditions: Iterable[Condition] | None) -> list[str]:
    """The types in their order."""
    return [condition["type"] for condition in conditions or ()]


def is_down(node: Object) -> bool:
    """Whether a Node has a Ready condition that is not True."""
    conditions = (node.get("status") or {}).get("conditions") or ()
    return any(each.get("type") == "Ready" and each.get("status") in ("False", "Unknown") for each in conditions)
