"""The functions that can be called in the Go templates of a Stage, in addition to those of Go and of the sprig library.

A Stage is a custom resource of kwok (Kubernetes WithOut Kubelet). Its template produces the next status of a simulated Node or Pod.

Upstream: kwok's pkg/utils/gotpl/funcs.go.
"""

import json
from collections.abc import Callable
from typing import Any

from kubesim.kubelet.node_conditions import CONDITIONS
from kubesim.version import VERSION

NODE_PORT = 10250
NETWORK_CONDITION = ("NetworkUnavailable", "False", "RouteCreated", "RouteController created a route")
NODE_CONDITIONS = [
    {"type": type_, "status": status, "reason": reason, "message": message}
    for type_, status, reason, message in (*CONDITIONS, NETWORK_CONDITION)
]


def quoted(value: Any) -> str:
    """A value as a quoted string. Anything but a string is first encoded as JSON."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, sort_keys=True)
    return text if text[0] == '"' else json.dumps(text, ensure_ascii=False)


def as_yaml(value: Any, indent: int = 0) -> str:
    """A value as block YAML, indented by ``indent`` levels of two spaces. Strings are quoted, so that they keep their type."""
    lines = _yaml_lines(value)
    if not indent:
        return "\n".join(lines) + "\n"
    return "".join(f"\n{'  ' * indent}{line}" for line in lines)


def _yaml_lines(value: Any) -> list[str]:
    if isinstance(value, dict) and value:
        lines = []
        for key in sorted(value):
            inner = _yaml_lines(value[key])
            nested = isinstance(value[key], dict | list) and value[key]
            if nested:
                lines += [f"{json.dumps(key)}:", *(f"  {line}" for line in inner)]
            else:
                lines.append(f"{json.dumps(key)}: {inner[0]}")
        return lines
    if isinstance(value, list) and value:
        lines = []
        for each in value:
            first, *rest = _yaml_lines(each)
            lines += [f"- {first}", *(f"  {line}" for line in rest)]
        return lines
    return [json.dumps(value, ensure_ascii=False)]


# The functions that need a cluster have placeholders here, so that a Stage can be validated without one.
FUNCTIONS: dict[str, Callable[..., Any]] = {
    "Quote": quoted,
    "YAML": as_yaml,
    "Version": lambda: VERSION,
    "NodeConditions": lambda: NODE_CONDITIONS,
    "NodePort": lambda: NODE_PORT,
    **dict.fromkeys(("Now", "StartTime", "NodeName", "NodeIP", "NodeIPWith", "PodIP", "PodIPWith"), lambda *_: ""),
    **dict.fromkeys(("NodeIPs", "NodeIPsWith", "PodIPs", "PodIPsWith"), lambda *_: []),
}
