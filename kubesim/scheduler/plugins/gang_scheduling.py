"""GangScheduling: the Pods of a PodGroup with the policy ``gang`` are bound only once ``minCount`` of them have a node.

A Pod stays out of the queue until its PodGroup and ``minCount`` of its Pods exist. The scheduling loop then schedules them in one cycle
(gang_cycle.py), and each waits at Permit until enough have a node. The plugin is alpha in v1.36, so it runs only in a profile that enables
it.

``handle.gangs`` tracks the members of each PodGroup. ``pod.facts.group`` is the name of a Pod's PodGroup, from its parsed spec.

Upstream: plugins/gangscheduling/gangscheduling.go.
"""

from collections.abc import Mapping
from typing import Any

from kubesim.kernel.time import MINUTE
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_ADD,
    ERROR,
    POD_ADD,
    ClusterEvent,
    Hint,
    Plugin,
    Rejection,
    UntilObjectChange,
    Wait,
)
from kubesim.scheduler.state import PodInfo

PERMIT_TIMEOUT_NS = 5 * MINUTE
GROUPS = "podgroups"
GROUP_ADD, GROUP_UPDATE = ClusterEvent(GROUPS, "Add"), ClusterEvent(GROUPS, "Update")


class GangScheduling(Plugin):
    """Delays the Pods of a gang, at PreEnqueue and at Permit, until ``minCount`` of them can be bound."""

    name = "GangScheduling"
    extends = frozenset({"preEnqueue", "reserve", "permit"})
    gated_by = "schedulingGroup"  # PreEnqueue is skipped for Pods without this spec field

    def concerns(self, pod: PodInfo) -> bool:
        return bool(pod.facts.group)

    def min_count(self, pod: PodInfo) -> int | None:
        """Return the ``minCount`` of the Pod's group: 0 if the group has no gang policy, and None if it does not exist."""
        group = self.objects.get(GROUPS, f"{pod.namespace}/{pod.facts.group}")
        return None if group is None else min_count_of(group)

    def pre_enqueue(self, pod: PodInfo) -> str | None:
        if not pod.facts.group:
            return None
        required_count = self.min_count(pod)
        if required_count is None:
            message = f'waiting for pods\'s pod group "{pod.facts.group}" to appear in scheduling queue'
        elif len(self.handle.gangs.of(pod).members) < required_count:
            message = "waiting for minCount pods from a gang to appear in scheduling queue"
        else:
            return None
        return UntilObjectChange.of(message, GROUPS, pod.namespace, pod.facts.group)

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        self.handle.gangs.place(pod)
        return None

    def unreserve(self, pod: PodInfo, row: int) -> None:
        self.handle.gangs.unplace(pod)

    def permit(self, pod: PodInfo, row: int) -> Rejection | Wait | None:
        if not pod.facts.group:
            return None
        required_count = self.min_count(pod)
        if required_count is None:
            key = f"{pod.namespace}/{pod.facts.group}"
            return Rejection(ERROR, (f'failed to get podGroup {key}: podgroup.scheduling.k8s.io "{pod.facts.group}" not found',))
        gang = self.handle.gangs.of(pod)
        if len(gang.placed) < required_count:  # ``placed`` has the members that have a node; move the others to the active queue
            self.handle.gangs.activate_unplaced(gang)
            return Wait(PERMIT_TIMEOUT_NS)
        waiting = self.handle.waiting
        for uid in waiting.among(gang.placed):
            waiting.allow(uid, self.name)
        return None

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {POD_ADD: is_in_same_group, ASSIGNED_POD_ADD: is_in_same_group, GROUP_ADD: is_own_group, GROUP_UPDATE: has_lower_min_count}


def min_count_of(group: Mapping[str, Any]) -> int:
    """Return a PodGroup's ``minCount``, or 0 if it has no gang policy."""
    return int((group["spec"]["schedulingPolicy"].get("gang") or {}).get("minCount") or 0)


def is_in_same_group(pod: PodInfo, old: Any, new: Any) -> bool:
    """Queueing hint: the new Pod is in the same group."""
    group = (new["spec"].get("schedulingGroup") or {}).get("podGroupName")
    return bool(group) and group == pod.facts.group and (new["metadata"].get("namespace") or "default") == pod.namespace


def is_own_group(pod: PodInfo, old: Any, new: Any) -> bool:
    """Queueing hint: the PodGroup is the waiting Pod's."""
    return (new["metadata"]["namespace"], new["metadata"]["name"]) == (pod.namespace, pod.facts.group)


def has_lower_min_count(pod: PodInfo, old: Any, new: Any) -> bool:
    """Queueing hint: the Pod's group needs fewer Pods now."""
    if not is_own_group(pod, old, new):
        return False
    before, after = min_count_of(old), min_count_of(new)
    return not before or not after or after < before


PLUGIN = GangScheduling
