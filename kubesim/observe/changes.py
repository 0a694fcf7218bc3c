"""Summarize the difference between two versions of an object for ``Cluster.follow``, as in ``phase Pending → Running, Ready=True``."""

from typing import Any

from kubesim.api.secret_values import redacted
from kubesim.apiserver.managed_fields import LAST_APPLIED
from kubesim.types import Object

CHANGES_MAX = 8
IGNORED_FIELDS = frozenset(("managedFields", "resourceVersion", "generation", "hostIPs", "podIPs", "qosClass", "startTime", "labels"))
IGNORED_FIELDS |= {"observedGeneration", "terminatingReplicas", "fullyLabeledReplicas", "unavailableReplicas", LAST_APPLIED}
IMPLIED_CONDITIONS = ("ContainersReady", "PodReadyToStartContainers")  # not shown: Ready and the container states imply them
STATUS_LISTS = ("conditions", "containerStatuses", "initContainerStatuses")


def changes(old: Object, new: Object) -> str:
    """Describe up to ``CHANGES_MAX`` changes of metadata, spec and status, separated by commas."""
    descriptions: list[str] = []
    old = redacted(old)
    new = redacted(new)
    for part in ("metadata", "spec", "status"):
        _diff("" if part == "status" else part, old.get(part) or {}, new.get(part) or {}, descriptions)
    if len(descriptions) > CHANGES_MAX:
        descriptions[CHANGES_MAX:] = [f"and {len(descriptions) - CHANGES_MAX} more"]
    return ", ".join(descriptions)


def describe_endpoint_conditions(endpoint: Object) -> str:
    """Return the names of an EndpointSlice endpoint's true conditions, or "not ready"."""
    return ", ".join(name for name, value in (endpoint.get("conditions") or {}).items() if value) or "not ready"


def _diff(path: str, old: Any, new: Any, descriptions: list[str]) -> None:
    if old is new or old == new:
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key in [*new, *(key for key in old if key not in new)]:
            if key in IGNORED_FIELDS:
                continue
            if key in STATUS_LISTS:
                _diff_status_list(key, old.get(key) or [], new.get(key) or [], descriptions)
            else:
                _diff(f"{path}.{key}" if path else key, old.get(key), new.get(key), descriptions)
        return
    if (names := _entry_names(old)) and names == _entry_names(new):
        for name, old_entry, new_entry in zip(names, old, new):
            _diff(f"{path}[{name}]", old_entry, new_entry, descriptions)
        return
    descriptions.append(f"{path} {_format_value(new)}" if old is None else f"{path} {_format_value(old)} → {_format_value(new)}")


def _entry_names(value: Any) -> list[str]:
    """Return the names in a list of containers, variables or the like; none for any other value."""
    is_named = isinstance(value, list) and all(isinstance(each, dict) and "name" in each for each in value)
    return [each["name"] for each in value] if is_named else []


def _diff_status_list(key: str, old: list[Object], new: list[Object], descriptions: list[str]) -> None:
    """Describe changed conditions as ``Ready=True``, and changed container statuses as ``container main running``."""
    before = {_entry_name(each): _entry_state(key, each) for each in old}
    for each in new:
        name, state = _entry_name(each), _entry_state(key, each)
        if before.get(name) != state and name not in IMPLIED_CONDITIONS:
            descriptions.append(f"{name}={state}" if key == "conditions" else f"container {name} {state}")


def _entry_name(entry: Object) -> str:
    return str(entry.get("type") or entry.get("name"))


def _entry_state(key: str, entry: Object) -> str:
    if key == "conditions":
        return str(entry["status"])
    state = entry.get("state") or {}
    for state_name in ("running", "terminated", "waiting"):
        if state_name in state:
            reason = (state[state_name] or {}).get("reason")
            ready = ", ready" if state_name == "running" and entry.get("ready") else ""
            return f"{state_name}{f' ({reason})' if reason else ''}{ready}"
    return "unknown"


def _format_value(value: Any) -> str:
    """Format a value briefly: a dict as its keys, a list of containers as its images, another as its length, and None as "removed"."""
    if value is None:
        return "removed"
    if _entry_names(value) and all("image" in each for each in value):
        return f"[{', '.join(str(each['image']) for each in value)}]"
    if isinstance(value, dict):
        return f"{{{', '.join(value)}}}"
    if isinstance(value, list):
        return f"[{len(value)}]"
    return str(value)
