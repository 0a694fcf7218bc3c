"""The scheduler's Dynamic Resource Allocation (DRA): read the devices in ResourceSlices, and allocate them to ResourceClaims."""

from kubesim.scheduler.plugins.devices.capacity import consumed, fits, is_shared
from kubesim.scheduler.plugins.devices.counts import class_resources, held_devices, is_of_class, is_whole, published_devices, resources_of
from kubesim.scheduler.plugins.devices.selectors import matches_selectors
from kubesim.scheduler.plugins.devices.slices import (
    Device,
    DeviceError,
    is_tolerated,
    pool_conflict,
    with_rule_taints,
)
from kubesim.scheduler.plugins.devices.usage import DevicesInUse, devices_in_use
