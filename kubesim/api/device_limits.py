"""Warnings about features of Dynamic Resource Allocation (DRA) and of PodGroups that kubesim accepts but does not simulate."""

from collections.abc import Callable, Iterator

from kubesim.api.device_claims import SLICES
from kubesim.types import Object

GROUPS = "podgroups.scheduling.k8s.io"
# warning -> a test of whether it applies to a device of a ResourceSlice
DEVICE_WARNINGS: dict[str, Callable[[Object], object]] = {
    "a Pod is bound without waiting for the bindingConditions of its devices": lambda device: device.get("bindingConditions"),
    "nodeAllocatableResourceMappings of devices are not counted against their node": lambda device: device.get(
        "nodeAllocatableResourceMappings"
    ),
}
GROUP_WARNINGS = {  # by the alpha field of a PodGroup's spec
    "resourceClaims": "resourceClaims of a PodGroup have no effect; each Pod gets a claim of its own from a template",
    "schedulingConstraints": "schedulingConstraints of a PodGroup have no effect; its Pods may be placed in several topology domains",
    "parentCompositePodGroupName": "composite groups are not modelled; each PodGroup is scheduled alone",
}


def unsimulated_feature_warnings(resource: str, obj: Object) -> Iterator[str]:
    """Yield a warning for each feature that a ResourceSlice or a PodGroup uses and that is not simulated."""
    spec = obj.get("spec") or {}
    if resource == GROUPS:
        yield from (text for field, text in GROUP_WARNINGS.items() if spec.get(field))
    elif resource == SLICES:
        yield from (text for text, applies in DEVICE_WARNINGS.items() if any(map(applies, spec.get("devices") or ())))


def unsimulated_pod_warnings(spec: Object) -> Iterator[str]:
    """Yield a warning for each DRA feature that the spec of a new Pod uses and that is not simulated."""
    if spec.get("resourceClaims") and spec.get("nodeName"):
        yield "nodeName bypasses the scheduler, so no device is allocated or reserved; the Pod runs here, but a real kubelet would wait"
