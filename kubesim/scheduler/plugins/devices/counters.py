"""Track the ``sharedCounters`` of partitionable devices, for the scheduler's Dynamic Resource Allocation (DRA).

For example, the partitions of a GPU are separate devices that all consume one counter, the GPU's memory. A device can be allocated only
while enough of each of its counters remains in its resource pool. Amounts are in thousandths.
"""

from collections.abc import Container, Mapping, Sequence
from typing import Any

from kubesim.api import quantity
from kubesim.scheduler.plugins.devices.slices import Device, Pool

Amounts = dict[tuple[str, str], int]  # by counter set and counter


class Counters:
    """The remaining counters of a node's pools, during one search for an allocation.

    ``in_use`` has the ids of the devices that were allocated earlier. A device consumes its amounts once, however many requests share it.
    """

    def __init__(self, pools: Sequence[Pool], in_use: Container[str]) -> None:
        self._pools = {pool.id: pool for pool in pools}
        self._in_use = in_use
        self._remaining_by_pool: dict[str, Amounts] = {}
        self._consumption: dict[str, Amounts] = {}  # by device
        self._take_counts: dict[str, int] = {}  # by device: how many requests have chosen it in this search

    def have_enough_for(self, device: Device) -> bool:
        """Return whether enough of each counter remains for this device."""
        remaining = self._remaining_for(device)
        return all(remaining[key] >= amount for key, amount in self._consumption_of(device).items())

    def take(self, device: Device) -> None:
        """Count a device that a request has chosen."""
        self._change(device, 1)

    def give_back(self, device: Device) -> None:
        """Undo ``take``."""
        self._change(device, -1)

    def _change(self, device: Device, sign: int) -> None:
        if not device.obj.get("consumesCounters") or device.id in self._in_use:
            return
        before = self._take_counts.get(device.id, 0)
        self._take_counts[device.id] = before + sign
        if 0 in (before, before + sign):  # the first request takes the device, or the last one releases it
            remaining = self._remaining_for(device)
            for key, amount in self._consumption_of(device).items():
                remaining[key] -= sign * amount

    def _consumption_of(self, device: Device) -> Amounts:
        if device.id not in self._consumption:
            self._consumption[device.id] = _amounts(device.obj.get("consumesCounters"), "counterSet")
        return self._consumption[device.id]

    def _remaining_for(self, device: Device) -> Amounts:
        """Return the remaining counters of the device's pool. They start as the totals minus what the devices in use consume."""
        pool = self._pools[f"{device.driver}/{device.pool}"]
        if pool.id not in self._remaining_by_pool:
            counter_sets = [each for spec in pool.slices for each in spec.get("sharedCounters") or ()]
            remaining = self._remaining_by_pool[pool.id] = _amounts(counter_sets, "name")
            for obj in (obj for spec in pool.slices for obj in spec.get("devices") or () if f"{pool.id}/{obj['name']}" in self._in_use):
                for key, amount in _amounts(obj.get("consumesCounters"), "counterSet").items():
                    remaining[key] -= amount
        return self._remaining_by_pool[pool.id]


def _amounts(sets: Sequence[Mapping[str, Any]] | None, name_field: str) -> Amounts:
    """Flatten a list of counter sets into ``Amounts``. ``name_field`` is the field that names each set."""
    return {
        (each[name_field], name): quantity.milli_value(str(counter["value"]))
        for each in sets or ()
        for name, counter in (each.get("counters") or {}).items()
    }
