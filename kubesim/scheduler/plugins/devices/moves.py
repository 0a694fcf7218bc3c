"""Allocate and release the claims of the Pods that an autoscaler's trial moves. Such a trial runs no Reserve plugin.

Upstream: cluster-autoscaler/simulator/clustersnapshot/predicate/predicate_snapshot.go (SchedulePod, UnschedulePod).
"""

from collections.abc import Callable, Sequence
from functools import partial

from kubesim.api.device_claims import claim_names, without_consumer
from kubesim.api.meta import with_field
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.state import Objects, PodInfo
from kubesim.scheduler.state.resource_claims import CLAIMS, consumers_of
from kubesim.types import Object

Undo = Callable[[], object]


class ClaimMoves:
    """Changes the claims in ``objects``. Each method returns the function that reverts it. ``plugin`` is DynamicResources, if enabled."""

    def __init__(self, objects: Objects, plugin: Plugin | None) -> None:
        self._objects = objects
        self._plugin = plugin

    def allocate(self, pod: PodInfo, row: int) -> Undo:
        """Give a Pod's claims devices of a row, and reserve the claims for the Pod."""
        allocated = []
        if self._plugin is not None and self._plugin.reserve(pod, row) is None:
            allocated = self._claims_of(pod)
            self._plugin.unreserve(pod, row)  # the plugin keeps one reservation for each Pod, but a trial may move a Pod twice
        before = self._claims_of(pod)
        consumer = {"resource": "pods", "name": pod.name, "uid": pod.uid}
        after = [with_field(each, ("status", "reservedFor"), [*consumers_of(each), consumer]) for each in allocated]
        return self._replace(before, after or before)

    def release(self, pod: PodInfo) -> Undo:
        """End a Pod's reservations. A claim without another consumer loses its devices, and that for extended resources goes."""
        return self._replace(self._claims_of(pod), [without_consumer(claim, pod.uid) for claim in self._named_claims(pod)])

    def _claims_of(self, pod: PodInfo) -> list[Object]:
        return self._named_claims(pod) + self._objects.extended_resource_claims(pod.uid)

    def _named_claims(self, pod: PodInfo) -> list[Object]:
        return list(filter(None, (self._objects.get(CLAIMS, f"{pod.namespace}/{name}") for name in claim_names(pod.obj))))

    def _replace(self, before: Sequence[Object], after: Sequence[Object]) -> Undo:
        for claim in before:
            self._objects.remove(CLAIMS, claim)
        for claim in after:
            self._objects.set(CLAIMS, claim)
        return partial(self._replace, after, before)
