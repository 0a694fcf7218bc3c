"""Dynamic resource allocation: the devices that drivers publish, and the search that gives them to claims."""

from kubesim.scheduler.plugins.devices.allocation import DevicesInUse, devices_in_use
from kubesim.scheduler.plugins.devices.capacity import consumed, fits, is_shared
from kubesim.scheduler.plugins.devices.slices import Device, DeviceError, current_slices, is_tolerated, pool_conflict, selected

__all__ = [
    "Device",
    "DeviceError",
    "DevicesInUse",
    "consumed",
    "current_slices",
    "devices_in_use",
    "fits",
    "is_shared",
    "is_tolerated",
    "pool_conflict",
    "selected",
]
