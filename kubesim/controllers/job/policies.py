"""Evaluates a Job's ``podFailurePolicy`` and ``successPolicy``.

Upstream: pkg/controller/job/pod_failure_policy.go, success_policy.go.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from kubesim.api.conditions import conditions_of
from kubesim.controllers.job.indexes import parse
from kubesim.types import Object


class FailurePolicyResult(NamedTuple):
    """The failure policy's result for a Pod: a message if the Job must fail, whether the failure counts, and the action or ""."""

    message: str
    counts: bool
    action: str


NO_MATCH = FailurePolicyResult(message="", counts=True, action="")


def match_failure_policy(policy: Object | None, pod: Object) -> FailurePolicyResult:
    """Apply the first rule of a Pod failure policy that matches a failed Pod. Without a match, the failure simply counts."""
    for index, rule in enumerate((policy or {}).get("rules") or ()):
        action = rule["action"]
        name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        message = ""
        if rule.get("onExitCodes"):
            container = _matching_container(rule["onExitCodes"], pod)
            if container is None:
                continue
            code = container["state"]["terminated"]["exitCode"]
            message = f"Container {container['name']} for pod {name} failed with exit code {code} matching {action} rule at index {index}"
        elif rule.get("onPodConditions"):
            condition = _matching_condition(rule["onPodConditions"], pod)
            if not condition:
                continue
            message = f"Pod {name} has condition {condition} matching {action} rule at index {index}"
        else:
            continue
        if action == "Ignore":
            return FailurePolicyResult(message="", counts=False, action=action)
        return FailurePolicyResult(message=message if action == "FailJob" else "", counts=True, action=action)
    return NO_MATCH


def _matching_container(requirement: Object, pod: Object) -> Object | None:
    status = pod.get("status") or {}
    for container in (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())):
        terminated = (container.get("state") or {}).get("terminated")
        if terminated is None or requirement.get("containerName", container["name"]) != container["name"]:
            continue
        code = terminated["exitCode"]
        if code == 0:
            continue
        if (code in requirement["values"]) == (requirement["operator"] == "In"):
            return container
    return None


def _matching_condition(patterns: Sequence[Object], pod: Object) -> str:
    for condition in conditions_of(pod):
        for pattern in patterns:
            if pattern["type"] == condition["type"] and pattern.get("status", "True") == condition["status"]:
                return condition["type"]
    return ""


def success_message(policy: Object | None, completions: int, succeeded: Collection[int]) -> str:
    """Return the message for the first rule of a success policy that is met, or "" if none is."""
    if not policy or not succeeded:
        return ""
    for index, rule in enumerate(policy.get("rules") or ()):
        matching = set(succeeded)
        text, count = rule.get("succeededIndexes"), rule.get("succeededCount")
        if text is not None:
            required = parse(text, completions)
            matching &= required
            if count is None and len(matching) < len(required):
                continue
        if count is not None and len(matching) < count:
            continue
        return f"Matched rules at index {index}"
    return ""
