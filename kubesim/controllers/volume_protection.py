"""The PVC protection controller: a finalizer keeps a PVC from being deleted while a scheduled Pod uses it.

Admission normally adds the finalizer. This controller adds it where it is missing, and removes it from unused terminating PVCs.

Upstream: pkg/controller/volume/pvcprotection (pvc_protection_controller.go), pvprotection (pv_protection_controller.go).
"""

from collections.abc import Iterable, Mapping

from kubesim.apiserver.requests import update
from kubesim.client.informer import IndexFunction, requires_spec_field
from kubesim.controllers.contract import DONE, ControllerBase, Mapper, Result, View, enqueue_own_key
from kubesim.controllers.volume import CLAIMS, claims_of_pod
from kubesim.types import Object

CLAIM_FINALIZER = "kubernetes.io/pvc-protection"


@requires_spec_field("volumes")  # not called for Pods without ``spec.volumes``
def deleted_pod_to_claims(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the PVCs of a deleted Pod."""
    return claims_of_pod(old) if new is None and old is not None else ()


def with_finalizer(obj: Object, finalizer: str, present: bool) -> Object | None:
    """Return a copy of the object with the finalizer added (if ``present``) or removed. Return None if that changes nothing."""
    finalizers = obj["metadata"].get("finalizers") or []
    if (finalizer in finalizers) == present:
        return None
    new_finalizers = [*finalizers, finalizer] if present else [each for each in finalizers if each != finalizer]
    metadata = {key: value for key, value in obj["metadata"].items() if key != "finalizers"}
    if new_finalizers:
        metadata["finalizers"] = new_finalizers
    return {**obj, "metadata": metadata}


class ClaimProtectionController(ControllerBase):
    """Reconciles PersistentVolumeClaims by ``namespace/name``."""

    name = "persistentvolumeclaim-protection-controller"
    resource = CLAIMS
    activated_by = (resource,)  # the controller gets no events until a PVC exists
    watches: Mapping[str, Mapper] = {CLAIMS: enqueue_own_key, "pods": deleted_pod_to_claims}
    delete_only_watches = frozenset(("pods",))  # of the Pod events, only deletions are passed on
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {"pods": {"claim": claims_of_pod}}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Add the finalizer, or remove it from a terminating PVC that no scheduled Pod uses."""
        claim = view.get(CLAIMS, key)
        if claim is None:
            return DONE
        terminating = bool(claim["metadata"].get("deletionTimestamp"))
        if terminating and any(pod["spec"].get("nodeName") for pod in view.indexed("pods", "claim", key).values()):
            return DONE
        updated = with_finalizer(claim, CLAIM_FINALIZER, present=not terminating)
        return DONE if updated is None else Result([update(CLAIMS, updated)])


CONTROLLER = ClaimProtectionController
