"""Explain why PersistentVolumeClaims are not bound, for ``Cluster.waits``.

A ``Wait`` has the name of an object, and a phrase that completes "It waits for ...", such as:

    a PersistentVolume of class "fast" (there is no such StorageClass)
    the PersistentVolume "data": it asks for 10Gi of storage, but the PersistentVolume data has a capacity of 5Gi
"""

from collections.abc import Collection, Iterable, Iterator

from kubesim.api.meta import annotations_of, key_of, phase_of
from kubesim.api.volume_annotations import SELECTED_NODE
from kubesim.controllers.volume.topology import refused_access
from kubesim.observe.waits.obstacles import DIAGNOSES_MAX
from kubesim.observe.waits.wait import Lister, Wait, name_of
from kubesim.scheduler import pending
from kubesim.types import Object

CLAIM_CONTROLLER = "persistentvolume-binder-controller"
NO_PROVISIONER = "kubernetes.io/no-provisioner"  # the volumes of such a class are created by hand
BYPASSES_SCHEDULER = "has a nodeName, which bypasses the scheduler, so a claim with WaitForFirstConsumer is never bound"
NODE_NAME_HINT = "replace spec.nodeName with a nodeSelector for kubernetes.io/hostname"


def claim_waits(objects: Lister, controllers: Collection[str]) -> Iterator[Wait]:
    """Yield a ``Wait`` for each unbound claim. ``objects`` lists a resource, and ``controllers`` names the controllers that run."""
    unbound = [claim for claim in objects("persistentvolumeclaims") if phase_of(claim) != "Bound"]
    if not unbound:
        return
    classes = {key_of(each): each for each in objects("storageclasses.storage.k8s.io")}
    volumes = {key_of(each): each for each in objects("persistentvolumes")}
    controller_note = "" if CLAIM_CONTROLLER in controllers else f" and for the {CLAIM_CONTROLLER}, which is switched off"
    bypassing = _pods_bypassing_scheduler(objects)
    for position, claim in enumerate(unbound):
        if volume_name := (claim.get("spec") or {}).get("volumeName"):
            problem = _difference(claim, [volumes[volume_name]]) if volume_name in volumes else ", which does not exist"
            awaited = f'the PersistentVolume "{volume_name}"{problem}'
        else:
            # Comparing every claim with every volume would take quadratic time, so only the first claims get that detail.
            compared_volumes = volumes.values() if position < DIAGNOSES_MAX else ()
            awaited = _volume_of_class(claim, classes, compared_volumes, bypassing.get(name_of("PersistentVolumeClaim", claim)))
        yield Wait(name_of("PersistentVolumeClaim", claim), awaited + controller_note)


def claim_names(pod: Object) -> set[str]:
    """Return a Pod's PersistentVolumeClaims as a ``Wait`` names them."""
    metadata = pod["metadata"]
    volumes = pod["spec"].get("volumes") or ()
    names = [each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each]
    names += [f"{metadata['name']}-{each['name']}" for each in volumes if "ephemeral" in each]
    return {f"PersistentVolumeClaim {metadata['namespace']}/{name}" for name in names}


def is_held_by_node_name(pod: Object, objects: Lister) -> bool:
    """Whether a Pod's own ``nodeName`` keeps one of its claims unbound."""
    names = claim_names(pod)
    if not names or not pod["spec"].get("nodeName") or phase_of(pod) != "Pending":
        return False
    classes = {key_of(each): each for each in objects("storageclasses.storage.k8s.io")}
    claims = (each for each in objects("persistentvolumeclaims") if name_of("PersistentVolumeClaim", each) in names)
    return any(_waits_for_scheduler(claim, classes, objects("persistentvolumes")) for claim in claims)


def _waits_for_scheduler(claim: Object, classes: dict[str, Object], volumes: Iterable[Object]) -> bool:
    """Whether a claim is bound only when the scheduler chooses a node for it, and nothing else is in the way."""
    spec = claim.get("spec") or {}
    storage_class = classes.get(spec.get("storageClassName") or "")
    if storage_class is None or spec.get("volumeName") or SELECTED_NODE in annotations_of(claim):
        return False
    if storage_class["provisioner"] == NO_PROVISIONER and _difference(claim, volumes):
        return False
    return storage_class.get("volumeBindingMode") == "WaitForFirstConsumer"


def _pods_bypassing_scheduler(objects: Lister) -> dict[str, Object]:
    """Return by claim a Pod that uses it and waits on a node. If the claim is unbound, the scheduler has not put that Pod there."""
    waiting = (pod for pod in objects("pods") if phase_of(pod) == "Pending" and pod["spec"].get("nodeName"))
    return {claim: pod for pod in waiting for claim in claim_names(pod)}


def _volume_of_class(claim: Object, classes: dict[str, Object], volumes: Iterable[Object], bypassing_pod: Object | None) -> str:
    """Return the phrase for a claim that names no volume, and so depends on its StorageClass."""
    class_name = (claim.get("spec") or {}).get("storageClassName")
    if not class_name:
        return f"a PersistentVolume{_difference(claim, volumes)}"
    awaited = f'a PersistentVolume of class "{class_name}"'
    if class_name not in classes:
        return f"{awaited} (there is no such StorageClass){_difference(claim, volumes)}"
    provisioner = classes[class_name]["provisioner"]
    if provisioner == NO_PROVISIONER and (difference := _difference(claim, volumes)):
        return awaited + difference
    if access := refused_access(classes[class_name], claim):
        return f'{awaited}, but the provisioner "{provisioner}" does not support {access}'
    if _waits_for_scheduler(claim, classes, volumes):
        if bypassing_pod:
            return f"{awaited}: the Pod {key_of(bypassing_pod)} {BYPASSES_SCHEDULER}; {NODE_NAME_HINT}"
        return f"{awaited}, which is bound when a Pod that uses the claim is scheduled"
    return f'{awaited} from the provisioner "{provisioner}"'


def _difference(claim: Object, volumes: Iterable[Object]) -> str:
    """Return a clause on how the closest of these volumes differs from the claim, or ""."""
    mismatch = pending.volume_mismatch(claim, volumes)
    return f": it asks for {mismatch.asked}, but {mismatch.offered}" if mismatch else ""
