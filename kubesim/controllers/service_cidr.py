"""The ServiceCIDR controller: marks each range Ready, and blocks its deletion while an IPAddress depends on it alone.

Upstream: pkg/controller/servicecidrs/servicecidrs_controller.go.
"""

from collections.abc import Iterable, Mapping
from ipaddress import ip_address, ip_network

from kubesim.api.conditions import set_condition
from kubesim.apiserver.requests import update
from kubesim.controllers.contract import DONE, ControllerBase, Mapper, Result, View
from kubesim.controllers.volume_protection import with_finalizer
from kubesim.kernel.time import SECOND, format_time, parse_time
from kubesim.types import Object

RANGES, ADDRESSES = "servicecidrs.networking.k8s.io", "ipaddresses.networking.k8s.io"
FINALIZER = "networking.k8s.io/service-cidr-finalizer"
GRACE_NS = 10 * SECOND  # time for every apiserver to see that the range is terminating
BLOCKED = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR"


def range_to_keys(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the ServiceCIDR and all terminating ones, whose addresses it may now cover."""
    going = [each["metadata"]["name"] for each in view.list(RANGES) if each["metadata"].get("deletionTimestamp")]
    return [*going, *([new["metadata"]["name"]] if new is not None else [])]


def address_to_keys(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the terminating ServiceCIDRs when an IPAddress is deleted."""
    return [each["metadata"]["name"] for each in view.list(RANGES) if each["metadata"].get("deletionTimestamp")] if new is None else ()


class ServiceCidrController(ControllerBase):
    """Reconciles ServiceCIDRs by name."""

    is_for_clients = True
    name = "service-cidr-controller"
    resource = RANGES
    watches: Mapping[str, Mapper] = {RANGES: range_to_keys, ADDRESSES: address_to_keys}
    only_deleted = frozenset((ADDRESSES,))

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Add the finalizer and the Ready condition, or remove the finalizer from a terminating range that is no longer needed."""
        known = view.get(RANGES, key)
        if known is None:
            return DONE
        deleted = known["metadata"].get("deletionTimestamp")
        if not deleted:
            fresh = with_finalizer(known, FINALIZER, True)
            return (
                Result([update(RANGES, fresh)])
                if fresh is not None
                else _say(known, "True", "", "Kubernetes Service CIDR is ready", now_ns)
            )
        if _is_needed(known, view):
            return _say(known, "False", "Terminating", BLOCKED, now_ns)
        left_ns = parse_time(deleted) + GRACE_NS - now_ns
        if left_ns > 0:
            return Result(requeue_after_ns=left_ns)
        fresh = with_finalizer(known, FINALIZER, False)
        return DONE if fresh is None else Result([update(RANGES, fresh)])


def _say(known: Object, status: str, reason: str, message: str, now_ns: int) -> Result:
    condition = {"type": "Ready", "status": status, "reason": reason, "message": message}
    before = (known.get("status") or {}).get("conditions")
    conditions = set_condition(before, condition, format_time(now_ns))
    return DONE if conditions is before else Result([update(RANGES, {**known, "status": {"conditions": conditions}}, "status")])


def _is_needed(going: Object, view: View) -> bool:
    """Whether an address lies in this range and in no other one. O(addresses)."""
    own = [ip_network(each) for each in going["spec"].get("cidrs") or ()]
    others = [ip_network(cidr) for each in view.list(RANGES) if each is not going for cidr in each["spec"].get("cidrs") or ()]
    if all(any(each.version == other.version and each.subnet_of(other) for other in others) for each in own):  # type: ignore[arg-type]
        return False
    addresses = (ip_address(each["metadata"]["name"]) for each in view.list(ADDRESSES))
    return any(any(each in one for one in own) and not any(each in other for other in others) for each in addresses)


CONTROLLER = ServiceCidrController
