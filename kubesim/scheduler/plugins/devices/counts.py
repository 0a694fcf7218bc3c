"""Count devices as a resource. Scores, results, what-if questions and autoscalers all follow these rules.

- A DeviceClass is a resource, and a device counts for each class whose selectors match it.
- A device is allocated while any claim has it without admin access.
- On a node whose allocatable amount of the resource is not zero, a device plugin serves it, and the node's devices do not count.

Upstream: plugins/noderesources/resource_allocation.go (calculateDRAResourceTotals).
"""

from collections.abc import Iterable, Iterator, Mapping

from kubesim.api.device_claims import CLASS_RESOURCE_PREFIX, allocation_results, current_slices
from kubesim.api.meta import name_of
from kubesim.scheduler.plugins.devices.capacity import is_shared
from kubesim.scheduler.plugins.devices.selectors import matches_selectors
from kubesim.scheduler.plugins.devices.slices import Device, DeviceError
from kubesim.scheduler.state.extended_resources import classes_by_resource
from kubesim.types import Object, ReadOnlyObject


def class_resources(classes: Iterable[Object]) -> dict[str, Object]:
    """Return each DeviceClass once, by the name of its resource.

    That is its ``extendedResourceName``. If it has none, or a newer class has the same, it is ``deviceclass.resource.kubernetes.io/NAME``.
    """
    by_name = {name_of(each): each for each in sorted(classes, key=name_of)}
    serving = classes_by_resource(by_name.values())
    extended = {name: resource for resource, name in serving.items() if not resource.startswith(CLASS_RESOURCE_PREFIX)}
    return {extended.get(name, CLASS_RESOURCE_PREFIX + name): each for name, each in by_name.items()}


def published_devices(slices: Iterable[ReadOnlyObject]) -> Iterator[Device]:
    """Yield the devices of the newest generation of each pool. ``slices`` must have all ResourceSlices of those pools."""
    by_pool: dict[tuple[str, str], list[ReadOnlyObject]] = {}
    for each in slices:
        by_pool.setdefault((each["spec"]["driver"], each["spec"]["pool"]["name"]), []).append(each["spec"])
    for (driver, pool), specs in by_pool.items():
        for spec in current_slices(specs):
            yield from (Device(driver, pool, obj["name"], obj, spec) for obj in spec.get("devices") or ())


def is_of_class(device: Device, device_class: ReadOnlyObject) -> bool:
    """Whether a device counts for a class. It does not if a selector fails on it."""
    try:
        return matches_selectors(device, (device_class.get("spec") or {}).get("selectors") or (), owner="class")
    except DeviceError:
        return False


def resources_of(device: Device, resources: Mapping[str, Object]) -> list[str]:
    """Return the resources for which a device counts, of those that ``class_resources`` has returned."""
    return [resource for resource, device_class in resources.items() if is_of_class(device, device_class)]


def is_whole(device: Device) -> bool:
    """Whether a device is neither a partition nor shared by capacity. Only for such devices does a count say how much is in use."""
    return not device.obj.get("consumesCounters") and not is_shared(device)


def held_devices(claim: ReadOnlyObject | None) -> list[str]:
    """Return the ids of the devices that a claim holds, each once. Admin access holds none."""
    results = (each for each in allocation_results(claim) if not each.get("adminAccess"))
    return list(dict.fromkeys(f"{each['driver']}/{each['pool']}/{each['device']}" for each in results))
