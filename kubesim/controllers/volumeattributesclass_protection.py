"""A finalizer keeps a VolumeAttributesClass from being deleted while a PVC or PV refers to it.

Upstream: pkg/controller/volume/vacprotection.
"""

from collections.abc import Iterable, Mapping

from kubesim.apiserver.requests import update
from kubesim.client.informer import IndexFunction, looks_at
from kubesim.controllers.contract import DONE, ControllerBase, Mapper, Result, View, own_key
from kubesim.controllers.volume import CLAIMS, VOLUMES
from kubesim.controllers.volume_protection import with_finalizer
from kubesim.types import Object

CLASSES = "volumeattributesclasses.storage.k8s.io"
FINALIZER = "kubernetes.io/vac-protection"


@looks_at("spec", "status")
def classes_of(obj: Object) -> tuple[str, ...]:
    """Index function: the attributes classes of a claim or volume."""
    status = obj.get("status") or {}
    target = (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName")
    found = (obj["spec"].get("volumeAttributesClassName"), status.get("currentVolumeAttributesClassName"), target)
    return tuple(dict.fromkeys(name for name in found if name))


@looks_at("spec", "status")
def user_to_classes(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the classes that a PVC or PV referred to before it changed."""
    return classes_of(old) if old is not None else ()


class AttributesClassProtection(ControllerBase):
    """Reconciles VolumeAttributesClasses by name."""

    name = "volumeattributesclass-protection-controller"
    resource = CLASSES
    dormant_without = (resource,)
    watches: Mapping[str, Mapper] = {CLASSES: own_key, CLAIMS: user_to_classes, VOLUMES: user_to_classes}
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {CLAIMS: {"attributes": classes_of}, VOLUMES: {"attributes": classes_of}}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Add the finalizer, or remove it from a terminating class that is unused."""
        known = view.get(CLASSES, key)
        if known is None:
            return DONE
        dying = bool(known["metadata"].get("deletionTimestamp"))
        if dying and any(view.indexed(resource, "attributes", key) for resource in (CLAIMS, VOLUMES)):
            return DONE
        fresh = with_finalizer(known, FINALIZER, not dying)
        return DONE if fresh is None else Result([update(CLASSES, fresh)])


CONTROLLER = AttributesClassProtection
