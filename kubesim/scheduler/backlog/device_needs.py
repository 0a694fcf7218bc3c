"""The need (needs.py) of a waiting Pod for the devices of its ResourceClaims."""

from collections.abc import Container, Sequence

import numpy as np

from kubesim.api.meta import is_terminating
from kubesim.scheduler.backlog.needs import ANY_NUMBER, Need, Needs, ObjectKey, Room, room_where
from kubesim.scheduler.plugins.dynamic_resources import RESERVATIONS_MAX, DynamicResources
from kubesim.scheduler.state import DEVICE_RESOURCES, PodInfo, claims_key, key_of, new_claim, requests_and_mappings
from kubesim.scheduler.state.resource_claims import CLAIMS, allocation_of, consumers_of, is_reserved_for
from kubesim.types import Object


class FreeDevices(Need):
    """Devices for claims like ``claims``. Each member of a gang has its own ``counted`` ones among them.

    A node whose device plugin serves one of the ``extended`` resources needs other claims, and stays open.
    """

    resources = DEVICE_RESOURCES

    def __init__(self, plugin: DynamicResources, claims: Sequence[Object], counted: Sequence[Object], extended: tuple[str, ...]) -> None:
        super().__init__(plugin.table, plugin.objects, claims_key(claims), claims_key(counted), extended)
        self._plugin, self._claims, self._counted, self._extended = plugin, claims, counted, extended

    def _object_versions(self) -> tuple[int]:
        return (self._plugin.inventory.version,)  # most writes of a claim leave its devices alone

    def _find_room(self) -> Room | None:
        room_N = self._plugin.inventory.room(self._claims, self._counted)
        if room_N is None or not all(name in self._objects.device_classes for name in self._extended):
            return None
        for name in self._extended:
            room_N[self._plugin.allocatable_N(name)[: len(room_N)] > 0] = ANY_NUMBER
        return room_N


class SharedDevices(Need):
    """The use of one claim that other Pods use too. It may be deallocated and allocated again while its Pods wait."""

    resources = DEVICE_RESOURCES

    def __init__(self, plugin: DynamicResources, key: str) -> None:
        super().__init__(plugin.table, plugin.objects, key)
        self._plugin, self._claim_key = plugin, key

    def _find_room(self) -> Room | None:
        claim = self._objects.get(CLAIMS, self._claim_key)
        if claim is None or is_terminating(claim):
            return None
        if not allocation_of(claim):
            return self._plugin.inventory.room([claim], ())
        consumer_count = len(consumers_of(claim))
        if not consumer_count and not self._objects.is_assumed(CLAIMS, claim):
            return None  # a failed attempt may deallocate it
        if consumer_count >= RESERVATIONS_MAX:
            return np.zeros(self._table.row_count, np.uint8)
        return room_where(self._plugin.can_use_N(claim))


def device_needs(plugin: DynamicResources, pod: PodInfo, common: Container[ObjectKey] | None) -> Needs | None:
    """Return a Pod's needs, or None if its next attempt cannot be predicted.

    ``common`` has the claims that several members of its gang use, and is None for a Pod that is scheduled alone.
    """
    claims = plugin.usable_claims(pod)
    if claims is None or any(is_reserved_for(claim, pod.uid) for claim in claims):
        return None
    needs = Needs([SharedDevices(plugin, key_of(CLAIMS, claim)) for claim in claims if allocation_of(claim)])
    unallocated = [claim for claim in claims if not allocation_of(claim)]
    needs.sources += [(CLAIMS, key_of(CLAIMS, claim)) for claim in unallocated]
    classes = plugin.objects.device_classes_for(pod.facts.requests.real)
    if classes:
        if plugin.objects.extended_resource_claims(pod.uid):  # left from a binding that has failed
            return None
        requests, _ = requests_and_mappings(pod.facts.spec, classes)
        unallocated.append(new_claim(pod.obj, pod.uid, requests))
    if unallocated:
        counted = [] if common is None else [claim for claim in unallocated if (CLAIMS, key_of(CLAIMS, claim)) not in common]
        needs.items.append(FreeDevices(plugin, unallocated, counted, tuple(classes)))
    return needs
