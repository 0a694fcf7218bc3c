"""Warnings about features of Dynamic Resource Allocation (DRA) that kubesim accepts in manifests but does not simulate."""

from collections.abc import Callable, Iterator

from kubesim.types import Object

SLICES, CLASSES = "resourceslices.resource.k8s.io", "deviceclasses.resource.k8s.io"
DEVICE_CLASS_RESOURCE_PREFIX = "deviceclass.resource.kubernetes.io/"
EXTENDED_RESOURCE_WARNING = "extended resources are not served from devices; a Pod that asks for {} needs a node that has it, or a claim"
LIST_ATTRIBUTE_TYPES = frozenset(("bools", "ints", "strings", "versions"))
# warning -> a test of whether it applies to a device of a ResourceSlice
DEVICE_WARNINGS: dict[str, Callable[[Object], object]] = {
    "a NoExecute taint of a device keeps new claims away, but evicts no Pod": lambda device: any(
        taint.get("effect") == "NoExecute" for taint in device.get("taints") or ()
    ),
    "a Pod is bound without waiting for the bindingConditions of its devices": lambda device: device.get("bindingConditions"),
    "nodeAllocatableResourceMappings of devices are not counted against their node": lambda device: device.get(
        "nodeAllocatableResourceMappings"
    ),
    "constraints compare a device attribute that is a list as one value": lambda device: any(
        not LIST_ATTRIBUTE_TYPES.isdisjoint(value) for value in (device.get("attributes") or {}).values()
    ),
}


def unsimulated_feature_warnings(resource: str, obj: Object) -> Iterator[str]:
    """Yield a warning for each feature that a ResourceSlice, DeviceClass or PodGroup uses and that is not simulated."""
    spec = obj.get("spec") or {}
    if resource == CLASSES and (name := spec.get("extendedResourceName")):
        yield EXTENDED_RESOURCE_WARNING.format(name)
    elif resource == "podgroups.scheduling.k8s.io" and spec.get("resourceClaims"):
        yield "resourceClaims of a PodGroup have no effect; each Pod gets a claim of its own from a template"
    elif resource == SLICES:
        yield from (text for text, applies in DEVICE_WARNINGS.items() if any(map(applies, spec.get("devices") or ())))


def unsimulated_pod_warnings(spec: Object) -> Iterator[str]:
    """Yield a warning for each DRA feature that the spec of a new Pod uses and that is not simulated."""
    if spec.get("resourceClaims") and spec.get("nodeName"):
        yield "nodeName bypasses the scheduler, so no device is allocated or reserved; the Pod runs here, but a real kubelet would wait"
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        for name in (container.get("resources") or {}).get("limits") or ():
            if name.startswith(DEVICE_CLASS_RESOURCE_PREFIX):
                yield EXTENDED_RESOURCE_WARNING.format(name)
