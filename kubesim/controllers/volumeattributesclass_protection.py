"""The VolumeAttributesClass protection controller: a finalizer keeps a class from being deleted while a PVC or PV refers to it.

Upstream: pkg/controller/volume/vacprotection.
"""

from collections.abc import Iterable, Mapping

from kubesim.apiserver.requests import update
from kubesim.client.informer import reads_fields
from kubesim.controllers.contract import DONE, ControllerBase, Indexes, Mapper, Result, View, enqueue_own_key
from kubesim.controllers.volume import CLAIMS, VOLUMES
from kubesim.controllers.volume_protection import with_finalizer
from kubesim.types import Object

CLASSES = "volumeattributesclasses.storage.k8s.io"
FINALIZER = "kubernetes.io/vac-protection"


@reads_fields("spec", "status")
def classes_of(obj: Object) -> tuple[str, ...]:
    """Index function: the attributes classes of a claim or volume."""
    status = obj.get("status") or {}
    target = (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName")
    names = (obj["spec"].get("volumeAttributesClassName"), status.get("currentVolumeAttributesClassName"), target)
    return tuple(dict.fromkeys(name for name in names if name))


@reads_fields("spec", "status")
def claim_or_volume_to_classes(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the classes that a PVC or PV referred to before it changed."""
    return classes_of(old) if old is not None else ()


class AttributesClassProtection(ControllerBase):
    """Reconciles VolumeAttributesClasses by name."""

    name = "volumeattributesclass-protection-controller"
    resource = CLASSES
    activated_by = (resource,)  # the controller starts only once a VolumeAttributesClass exists
    watches: Mapping[str, Mapper] = {CLASSES: enqueue_own_key, CLAIMS: claim_or_volume_to_classes, VOLUMES: claim_or_volume_to_classes}
    indexes: Mapping[str, Indexes] = {CLAIMS: {"attributes": classes_of}, VOLUMES: {"attributes": classes_of}}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Add the finalizer, or remove it from a terminating class that is unused."""
        attributes_class = view.get(CLASSES, key)
        if attributes_class is None:
            return DONE
        terminating = bool(attributes_class["metadata"].get("deletionTimestamp"))
        if terminating and any(view.indexed(resource, "attributes", key) for resource in (CLAIMS, VOLUMES)):
            return DONE
        updated = with_finalizer(attributes_class, FINALIZER, not terminating)
        return DONE if updated is None else Result([update(CLASSES, updated)])


CONTROLLER = AttributesClassProtection
