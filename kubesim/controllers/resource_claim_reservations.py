"""Releases ResourceClaims: removes the reservations of terminal, deleted or replaced Pods.

A claim that loses its last reservation is deallocated, which frees its devices, and then loses its finalizer. A claim generated for a
terminal Pod is deleted.

This is one half of upstream's ResourceClaim controller; ``resource_claim.py``, which creates claims, is the other.

Upstream: pkg/controller/resourceclaim/controller.go (syncClaim).
"""

from collections.abc import Iterable, Mapping

from kubesim.api.device_claims import CLAIMS
from kubesim.api.meta import is_terminating, key_of, phase_of
from kubesim.apiserver.requests import delete, update, update_status
from kubesim.client.informer import reads_fields
from kubesim.controllers.common.confirm import ConfirmedAbsences
from kubesim.controllers.manager.contract import DONE, ControllerBase, Indexes, Mapper, RequestBatch, Result, View, enqueue_own_key
from kubesim.controllers.resource_claim import TERMINAL_PHASES, pod_of_claim
from kubesim.types import Object

FINALIZER = "resource.kubernetes.io/delete-protection"


# ``reads_fields`` declares which fields a function reads, so that the informer can skip other events.
@reads_fields("status")
def reserved_for(claim: Object) -> tuple[str, ...]:
    """Index function: the Pods that have reserved a claim."""
    namespace = claim["metadata"]["namespace"]
    reservations = (claim.get("status") or {}).get("reservedFor") or ()
    return tuple(f"{namespace}/{each['name']}" for each in reservations if each["resource"] == "pods" and not each.get("apiGroup"))


@reads_fields("status.phase", "metadata.deletionTimestamp")
def ended_pod_to_claims(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the claims of a Pod that is done or has been deleted."""
    pod = new or old
    if pod is None or (new is not None and not is_pod_done(new)):
        return ()
    key = key_of(pod)
    return dict.fromkeys([*view.indexed(CLAIMS, "reserved", key), *view.indexed(CLAIMS, "pod", key)])


def is_pod_done(pod: Object) -> bool:
    """Whether a Pod no longer needs its claims: it is terminal, or it is terminating and was never scheduled."""
    will_never_run = is_terminating(pod) and not pod["spec"].get("nodeName")
    return phase_of(pod) in TERMINAL_PHASES or will_never_run


class ResourceClaimReservations(ControllerBase):
    """Reconciles ResourceClaims by ``namespace/name``."""

    name = "resourceclaim-reservations"
    service_account = "resource-claim-controller"
    component = "resource_claim"  # the source of its Events
    resource = CLAIMS
    activated_by = (resource,)  # the controller starts only once a ResourceClaim exists
    watches: Mapping[str, Mapper] = {CLAIMS: enqueue_own_key, "pods": ended_pod_to_claims}
    indexes: Mapping[str, Indexes] = {CLAIMS: {"reserved": reserved_for, "pod": pod_of_claim}}

    def __init__(self) -> None:
        self._gone_pods = ConfirmedAbsences()
        self._deallocated: set[str] = set()  # the keys of the claims that have lost their last reservation, but not yet their finalizer

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Confirm that each Pod with a stale reservation is gone, if the cache lacks it. Then release the claim."""
        claim = view.get(CLAIMS, key)
        if claim is None:
            self._deallocated.discard(key)
            return self._gone_pods.finish(key)
        namespace = claim["metadata"]["namespace"]
        kept = []
        for reservation in (claim.get("status") or {}).get("reservedFor") or ():
            if not self._is_stale_reservation(view, namespace, reservation):
                kept.append(reservation)
                continue
            pod_key = f"{namespace}/{reservation['name']}"
            identity = ("pods", pod_key, reservation["uid"])
            if identity not in self._gone_pods and view.get("pods", pod_key) is None:
                return self._gone_pods.ask(key, [identity])
        return self._gone_pods.finish(key, self._release(key, claim, kept, view))

    def _release(self, key: str, claim: Object, kept: list[Object], view: View) -> Result:
        """Take the next step: drop all reservations but ``kept`` and deallocate, remove the finalizer, or delete a generated claim."""
        metadata = claim["metadata"]
        status = claim.get("status") or {}
        reservations = status.get("reservedFor") or []
        finalizers = metadata.get("finalizers") or []
        # The finalizer marks an allocation that the scheduler made. It adds that first, so an unreserved claim alone is no reason to act.
        if kept or FINALIZER not in finalizers:
            self._deallocated.discard(key)
        elif reservations or metadata.get("deletionTimestamp"):
            self._deallocated.add(key)
        must_deallocate = key in self._deallocated
        if kept != reservations or (must_deallocate and status.get("allocation")):
            dropped = ("reservedFor", "allocation", "devices") if must_deallocate else ("reservedFor",)
            new_status = {**status, "reservedFor": kept} if kept else {name: value for name, value in status.items() if name not in dropped}
            return Result([update_status(CLAIMS, claim, new_status).trusted()])
        if must_deallocate:
            other_finalizers = [each for each in finalizers if each != FINALIZER]
            return Result([update(CLAIMS, {**claim, "metadata": {**metadata, "finalizers": other_finalizers}}).trusted()])
        owners = pod_of_claim(claim)
        if owners and not reservations and not metadata.get("deletionTimestamp"):
            pod = view.get("pods", owners[0])
            if pod is not None and is_pod_done(pod):
                request = delete(CLAIMS, metadata["namespace"], metadata["name"], preconditions={"uid": metadata["uid"]})
                return Result([RequestBatch([request], expected=("NotFound",))])  # an expected error does not count as a failure
        return DONE

    def _is_stale_reservation(self, view: View, namespace: str, reservation: Object) -> bool:
        if reservation["resource"] != "pods" or reservation.get("apiGroup"):
            return False
        pod = view.get("pods", f"{namespace}/{reservation['name']}")
        return pod is None or pod["metadata"]["uid"] != reservation["uid"] or is_pod_done(pod)


CONTROLLER = ResourceClaimReservations
