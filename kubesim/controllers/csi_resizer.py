"""Simulates the external-resizer of every CSI driver: expands the volume of a bound PVC whose request exceeds its capacity.

The PVC's status follows upstream: ``Resizing``, then ``FileSystemResizePending`` until a kubelet has expanded the file system. A block
volume skips the second step.

Upstream: kubernetes-csi/external-resizer, pkg/controller (expand_and_recover.go, resize_status.go).
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api import quantity
from kubesim.api.csi import csi_volume
from kubesim.api.meta import key_of
from kubesim.api.storage_driver import DRIVERS, StorageDriver, storage_driver
from kubesim.apiserver.requests import update
from kubesim.client.informer import looks_at
from kubesim.controllers.contract import DONE, Burst, ControllerBase, EventIntent, Intent, Mapper, Result, View, nobody
from kubesim.controllers.persistentvolume_expander import has_bytes
from kubesim.controllers.volume import CLAIMS, VOLUMES, is_bound_to, size_of
from kubesim.controllers.volume.drivers import Operations, Provisioned, segment_of
from kubesim.kernel.time import format_time
from kubesim.types import Object

RESIZING, PENDING = "Resizing", "FileSystemResizePending"
PENDING_TEXT = "Waiting for user to (re-)start a pod to finish file system resize of volume on node."
AT_NODE = ("NodeResizePending", "NodeResizeInProgress")


@looks_at("spec.resources", "status.allocatedResourceStatuses")
def grown(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a bound PVC that requests more than its capacity."""
    if new is None or (new.get("status") or {}).get("phase") != "Bound" or size_of(new) <= has_bytes(new):
        return ()
    return (key_of(new),)


def driver_to_claims(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the PVCs awaiting expansion when a CSIDriver with an injected resize error changes."""
    if new is None or old is None or "resize" not in storage_driver(old).errors:
        return ()
    return [key for claim in view.list(CLAIMS) for key in grown(view, None, claim)]


class CsiResizer(ControllerBase):
    """Reconciles claims by ``namespace/name``."""

    name = "csi-resizer"
    resource = CLAIMS
    dormant_without = (resource,)
    watches: Mapping[str, Mapper] = {CLAIMS: grown, VOLUMES: nobody, DRIVERS: driver_to_claims}

    def __init__(self) -> None:
        self._operations = Operations()

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Take the next step of an expansion."""
        claim = view.get(CLAIMS, key)
        volume = None if claim is None else view.get(VOLUMES, claim["spec"].get("volumeName") or "")
        bound = None if volume is None else csi_volume(volume["spec"])
        if claim is None or volume is None or bound is None or not is_bound_to(volume, claim) or size_of(claim) <= has_bytes(claim):
            self._operations.drop(key)
            return DONE
        if ((claim["status"].get("allocatedResourceStatuses") or {}).get("storage")) in AT_NODE:
            return DONE
        driver = storage_driver(view.get(DRIVERS, bound.driver))
        asked = claim["spec"]["resources"]["requests"]["storage"]
        if not self._operations.has(key):
            begun = _with_status(claim, "ControllerResizeInProgress", RESIZING, "", now_ns, allocatedResources={"storage": asked})
            text = f"External resizer is resizing volume {volume['metadata']['name']}"
            self._operations.left_ns(key, now_ns, driver.times_ns["resize"])
            writes = [] if begun["status"] == claim["status"] else [update(CLAIMS, begun, "status")]
            return Result([*writes, EventIntent(claim, "Normal", RESIZING, text)], requeue_after_ns=driver.times_ns["resize"])
        left_ns = self._operations.left_ns(key, now_ns, driver.times_ns["resize"])
        if left_ns:
            return Result(requeue_after_ns=left_ns)
        why = _refusal(claim, volume, driver, bound.driver, view)
        if why:
            text = f'resize volume "{volume["metadata"]["name"]}" by resizer "{bound.driver}" failed: {why}'
            return Result([EventIntent(claim, "Warning", "VolumeResizeFailed", text)])
        return Result(_grow(claim, volume, asked, now_ns))


def _refusal(claim: Object, volume: Object, driver: StorageDriver, name: str, view: View) -> str:
    if "resize" in driver.errors:
        return f"rpc error: code = Internal desc = {driver.errors['resize']}"
    free = view.derived(Provisioned).free_bytes(name, driver, segment_of(volume))
    if free is not None and free < size_of(claim) - size_of(volume):
        return f"rpc error: code = ResourceExhausted desc = not enough free storage for {claim['spec']['resources']['requests']['storage']}"
    return ""


def _grow(claim: Object, volume: Object, asked: str, now_ns: int) -> Sequence[Intent]:
    """Expand the PersistentVolume, then update the PVC's status."""

    def then(_: Object) -> Sequence[Intent]:
        if volume["spec"].get("volumeMode") == "Block":
            status = {key: value for key, value in claim["status"].items() if key not in ("allocatedResourceStatuses", "conditions")}
            others = [each for each in claim["status"].get("conditions") or () if each["type"] not in (RESIZING, PENDING)]
            status |= {"capacity": {**status["capacity"], "storage": asked}, **({"conditions": others} if others else {})}
            done = EventIntent(claim, "Normal", "VolumeResizeSuccessful", "Resize volume succeeded")
            return [update(CLAIMS, {**claim, "status": status}, "status"), done]
        pending = _with_status(claim, "NodeResizePending", PENDING, PENDING_TEXT, now_ns, allocatedResources={"storage": asked})
        text = "Require file system resize of volume on node"
        return [update(CLAIMS, pending, "status"), EventIntent(claim, "Normal", "FileSystemResizeRequired", text)]

    if quantity.compare(volume["spec"]["capacity"]["storage"], asked) >= 0:
        return then(volume)
    grown_volume = {**volume, "spec": {**volume["spec"], "capacity": {**volume["spec"]["capacity"], "storage": asked}}}
    return [Burst([update(VOLUMES, grown_volume)], on_success=then)]


def _with_status(claim: Object, step: str, condition: str, message: str, now_ns: int, **fields: Object) -> Object:
    """Return the PVC with the resize status ``step``, and ``condition`` as its only resize condition."""
    status = claim["status"]
    known = {each["type"]: each for each in status.get("conditions") or ()}
    new = {"type": condition, "status": "True", "lastProbeTime": None, "lastTransitionTime": format_time(now_ns)}
    if message:
        new["message"] = message
    conditions = [*(each for type_, each in known.items() if type_ not in (RESIZING, PENDING)), known.get(condition, new)]
    return {**claim, "status": {**status, **fields, "allocatedResourceStatuses": {"storage": step}, "conditions": conditions}}


CONTROLLER = CsiResizer
