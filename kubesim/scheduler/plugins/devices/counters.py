"""Partitionable devices: what is left of the counters that the devices of a pool share. Amounts are thousandths."""

from collections.abc import Container, Mapping, Sequence
from typing import Any

from kubesim.api import quantity
from kubesim.scheduler.plugins.devices.slices import Device, Pool

Amounts = dict[tuple[str, str], int]  # by counter set and counter


class Counters:
    """The counters of a node's pools during one search. A device consumes its amounts once, however many requests have it."""

    def __init__(self, pools: Sequence[Pool], in_use: Container[str]) -> None:
        self._pools = {pool.id: pool for pool in pools}
        self._in_use = in_use
        self._left: dict[str, Amounts] = {}  # by pool
        self._needs: dict[str, Amounts] = {}  # by device
        self._take_counts: dict[str, int] = {}

    def suffice(self, device: Device) -> bool:
        """Whether what a device consumes is left."""
        left = self._left_of(device)
        return all(left[key] >= amount for key, amount in self._needs_of(device).items())

    def take(self, device: Device) -> None:
        """Count a device that a request has chosen."""
        self._change(device, 1)

    def give_back(self, device: Device) -> None:
        """Undo ``take``."""
        self._change(device, -1)

    def _change(self, device: Device, step: int) -> None:
        if not device.obj.get("consumesCounters") or device.id in self._in_use:
            return
        before = self._take_counts.get(device.id, 0)
        self._take_counts[device.id] = before + step
        if 0 in (before, before + step):
            left = self._left_of(device)
            for key, amount in self._needs_of(device).items():
                left[key] -= step * amount

    def _needs_of(self, device: Device) -> Amounts:
        if device.id not in self._needs:
            self._needs[device.id] = _amounts(device.obj.get("consumesCounters"), "counterSet")
        return self._needs[device.id]

    def _left_of(self, device: Device) -> Amounts:
        pool = self._pools[f"{device.driver}/{device.pool}"]
        if pool.id not in self._left:
            left = self._left[pool.id] = _amounts([each for spec in pool.slices for each in spec.get("sharedCounters") or ()], "name")
            for obj in (obj for spec in pool.slices for obj in spec.get("devices") or () if f"{pool.id}/{obj['name']}" in self._in_use):
                for key, amount in _amounts(obj.get("consumesCounters"), "counterSet").items():
                    left[key] -= amount
        return self._left[pool.id]


def _amounts(sets: Sequence[Mapping[str, Any]] | None, name_field: str) -> Amounts:
    return {
        (each[name_field], name): quantity.milli_value(str(counter["value"]))
        for each in sets or ()
        for name, counter in (each.get("counters") or {}).items()
    }
