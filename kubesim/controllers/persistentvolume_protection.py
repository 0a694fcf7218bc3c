"""The PV protection controller: a finalizer keeps a bound PersistentVolume from being deleted.

Upstream: pkg/controller/volume/pvprotection.
"""

from collections.abc import Mapping

from kubesim.apiserver.requests import update
from kubesim.controllers.contract import DONE, ControllerBase, Mapper, Result, View, enqueue_own_key
from kubesim.controllers.volume import VOLUMES
from kubesim.controllers.volume_protection import with_finalizer

FINALIZER = "kubernetes.io/pv-protection"


class VolumeProtectionController(ControllerBase):
    """Reconciles PersistentVolumes by name."""

    name = "persistentvolume-protection-controller"
    resource = VOLUMES
    activated_by = (resource,)  # the controller gets no events until a PersistentVolume exists
    watches: Mapping[str, Mapper] = {VOLUMES: enqueue_own_key}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Add the finalizer, or remove it from a terminating PV that is not bound."""
        volume = view.get(VOLUMES, key)
        if volume is None:
            return DONE
        terminating = bool(volume["metadata"].get("deletionTimestamp"))
        if terminating and (volume.get("status") or {}).get("phase") == "Bound":
            return DONE
        updated = with_finalizer(volume, FINALIZER, present=not terminating)
        return DONE if updated is None else Result([update(VOLUMES, updated)])


CONTROLLER = VolumeProtectionController
