"""Read the objects of Dynamic Resource Allocation (DRA): the devices of a ResourceClaim, and the pools of ResourceSlices."""

from collections.abc import Sequence

from kubesim.types import Object, ReadOnlyObject

CLAIMS, CLASSES = "resourceclaims.resource.k8s.io", "deviceclasses.resource.k8s.io"
SLICES, RULES = "resourceslices.resource.k8s.io", "devicetaintrules.resource.k8s.io"
TEMPLATES = "resourceclaimtemplates.resource.k8s.io"
CLASS_RESOURCE_PREFIX = "deviceclass.resource.kubernetes.io/"  # with a class's name, it is a resource that every class serves
CLAIM_ANNOTATION = "resource.kubernetes.io/extended-resource-claim"  # on the claim that the scheduler makes for extended resources


def claim_names(pod: ReadOnlyObject) -> list[str]:
    """Return the names of the claims that a Pod's spec names, and of those that were made from its templates."""
    entries = (*(pod["spec"].get("resourceClaims") or ()), *((pod.get("status") or {}).get("resourceClaimStatuses") or ()))
    return [each["resourceClaimName"] for each in entries if each.get("resourceClaimName")]


def without_consumer(claim: Object, uid: str) -> Object:
    """Return a claim as it will be once the Pod with this uid is gone. Without another consumer, it loses its devices."""
    status = claim.get("status") or {}
    others = [each for each in status.get("reservedFor") or () if each["uid"] != uid]
    return {**claim, "status": {**status, "reservedFor": others} if others else {}}


def allocation_results(claim: ReadOnlyObject | None) -> Sequence[Object]:
    """Return an entry for each device that is allocated to a claim."""
    allocation = ((claim or {}).get("status") or {}).get("allocation") or {}
    return (allocation.get("devices") or {}).get("results") or ()


def pool_id(spec: ReadOnlyObject) -> str:
    """Return ``driver/pool`` for the spec of a slice."""
    return f"{spec['driver']}/{spec['pool']['name']}"


def current_slices(specs: Sequence[ReadOnlyObject]) -> list[ReadOnlyObject]:
    """Return those of a pool's slices that are of its newest generation."""
    generation = max(spec["pool"].get("generation") or 0 for spec in specs)
    return [spec for spec in specs if (spec["pool"].get("generation") or 0) == generation]


def rule_selects(rule: ReadOnlyObject, names: ReadOnlyObject) -> bool:
    """Whether a DeviceTaintRule selects the device with this ``driver``, ``pool`` and ``device``. Without a selector, it selects none."""
    selector = rule["spec"].get("deviceSelector")
    return selector is not None and all(selector.get(field, names[field]) == names[field] for field in ("driver", "pool", "device"))
