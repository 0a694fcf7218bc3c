"""The device taint eviction controller: deletes the Pods whose devices have a NoExecute taint, at once or after ``tolerationSeconds``.

A taint comes from the device's ResourceSlice or from a DeviceTaintRule. A toleration is read from the claim's allocation, and runs from
the taint's ``timeAdded``. As upstream, only ``spec.resourceClaims`` count, so a Pod that asks by an extended resource stays.

Upstream: pkg/controller/devicetainteviction/device_taint_eviction.go (claimEvictionTime, podEvictionTime).
"""

from collections.abc import Iterable, Iterator, Mapping

from kubesim.api.device_claims import CLAIMS, RULES, SLICES, allocation_results, claim_names, current_slices, pool_id, rule_selects
from kubesim.api.meta import is_terminating, key_of, namespace_of, uid_of
from kubesim.api.release import Release
from kubesim.api.tolerations import tolerates
from kubesim.client.informer import reads_fields, requires_spec_field
from kubesim.controllers.common.pod_disruption import disruption_requests
from kubesim.controllers.manager.contract import DONE, ControllerBase, Indexes, Mapper, RecordEvent, Result, View
from kubesim.controllers.resource_claim_reservations import is_pod_done, reserved_for
from kubesim.kernel.time import SECOND, parse_time
from kubesim.types import Object

NO_EXECUTE = "NoExecute"


@reads_fields("status")
def pools_of_claim(claim: Object) -> tuple[str, ...]:
    """Index function: the pools of a claim's devices."""
    return tuple(dict.fromkeys(f"{each['driver']}/{each['pool']}" for each in allocation_results(claim)))


def pool_of_slice(slice_: Object) -> tuple[str]:
    """Index function: the pool of a slice."""
    return (pool_id(slice_["spec"]),)


def tainted_pool_of_slice(slice_: Object) -> tuple[str, ...]:
    """Index function: the pool of a slice that has a NoExecute taint."""
    taints = (taint for device in slice_["spec"].get("devices") or () for taint in device.get("taints") or ())
    return pool_of_slice(slice_) if any(taint["effect"] == NO_EXECUTE for taint in taints) else ()


def _pods_of(claims: Iterable[Object]) -> list[str]:
    return [key for claim in claims for key in reserved_for(claim)]


def slice_to_pods(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the Pods with devices of a pool that has or had a NoExecute taint. A slice may outdate another that has the taint."""
    pool = pool_id((new or old or {})["spec"])
    is_tainted = view.indexed(SLICES, "tainted pool", pool) or (old is not None and tainted_pool_of_slice(old))
    return _pods_of(view.indexed(CLAIMS, "pool", pool).values()) if is_tainted else ()


@reads_fields("spec")
def rule_to_pods(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the Pods whose devices a rule selects or selected."""
    rules = [rule for rule in (old, new) if rule is not None and rule["spec"]["taint"]["effect"] == NO_EXECUTE]
    claims = view.list(CLAIMS) if rules else ()
    return _pods_of(claim for claim in claims if any(rule_selects(rule, each) for rule in rules for each in allocation_results(claim)))


class DeviceTaintEvictionController(ControllerBase):
    """Reconciles Pods by ``namespace/name``."""

    name = "device-taint-eviction-controller"
    resource = "pods"
    activated_by = (CLAIMS,)
    indexes: Mapping[str, Indexes] = {
        CLAIMS: {"pool": pools_of_claim},
        SLICES: {"pool": pool_of_slice, "tainted pool": tainted_pool_of_slice},
    }

    def __init__(self) -> None:
        self._waiting: set[str] = set()  # the keys of the Pods whose tolerations are running out
        self._has_rules = False

    def configure(self, release: Release) -> None:
        """Watch the DeviceTaintRules too, if the version has them."""

        @requires_spec_field("resourceClaims")
        @reads_fields("spec.nodeName", "status.resourceClaimStatuses")
        def pod_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
            key = key_of(new or old or {})
            return (key,) if key in self._waiting or self._eviction_ns(new, view) is not None else ()

        def claim_to_pods(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
            keys = _pods_of(filter(None, (old, new)))
            is_tainted = keys and any(self._deadlines_ns(new or {}, view))
            return [key for key in keys if is_tainted or key in self._waiting]

        self._has_rules = release.has("DRADeviceTaintRules")
        watches: dict[str, Mapper] = {"pods": pod_to_key, CLAIMS: claim_to_pods, SLICES: slice_to_pods}
        self.watches = watches | ({RULES: rule_to_pods} if self._has_rules else {})

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Evict the Pod, wait until its first toleration ends, or cancel that wait."""
        pod = view.get("pods", key)
        due_ns = self._eviction_ns(pod, view)
        was_waiting = key in self._waiting
        self._waiting.discard(key)
        if pod is None or is_terminating(pod) or is_pod_done(pod):
            return DONE
        if due_ns is None:
            return Result([RecordEvent(pod, "Normal", "DeviceTaintManagerEviction", "Cancelling deletion")]) if was_waiting else DONE
        if now_ns < due_ns:
            self._waiting.add(key)
            return Result(requeue_after_ns=due_ns - now_ns)
        message = "Device Taint manager: deleting due to NoExecute taint"
        requests = disruption_requests(pod, "DeletionByDeviceTaintManager", message, now_ns, preconditions={"uid": uid_of(pod)})
        return Result([RecordEvent(pod, "Normal", "DeviceTaintManagerEviction", "Marking for deletion"), *requests])

    def _eviction_ns(self, pod: Object | None, view: View) -> int | None:
        """Return when a Pod must go, or None if it may stay."""
        if pod is None or not pod["spec"].get("nodeName"):
            return None
        deadlines_ns: list[int] = []
        for name in claim_names(pod):
            claim = view.get(CLAIMS, f"{namespace_of(pod)}/{name}") or {}
            if any(each["uid"] == uid_of(pod) for each in claim.get("status", {}).get("reservedFor", ())):
                deadlines_ns += self._deadlines_ns(claim, view)
        return min(deadlines_ns, default=None)

    def _deadlines_ns(self, claim: Object, view: View) -> Iterator[int]:
        """Yield until when a claim tolerates each NoExecute taint of its devices, unless it does so for ever."""
        for result in allocation_results(claim):
            # As upstream, a toleration without an effect lets the claim get the device, but does not protect its Pods.
            tolerations = [each for each in result.get("tolerations") or () if each.get("effect") == NO_EXECUTE]
            for taint in self._taints_of(result, view):
                seconds = [each.get("tolerationSeconds") for each in tolerations if tolerates(each, taint)]
                if taint["effect"] == NO_EXECUTE and None not in seconds:
                    added = taint.get("timeAdded") or claim["metadata"]["creationTimestamp"]  # a hand-written dump may lack it
                    yield parse_time(added) + max(min(seconds, default=0), 0) * SECOND

    def _taints_of(self, result: Object, view: View) -> Iterator[Object]:
        """Yield the taints of an allocated device, from the rules and from the newest generation of its pool."""
        if self._has_rules:
            yield from (rule["spec"]["taint"] for rule in view.list(RULES) if rule_selects(rule, result))
        pool = f"{result['driver']}/{result['pool']}"
        if view.indexed(SLICES, "tainted pool", pool):
            for spec in current_slices([each["spec"] for each in view.indexed(SLICES, "pool", pool).values()]):
                for device in spec.get("devices") or ():
                    if device["name"] == result["device"]:
                        yield from device.get("taints") or ()


CONTROLLER = DeviceTaintEvictionController
