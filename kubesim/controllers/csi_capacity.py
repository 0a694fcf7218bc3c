"""Publishes a CSIStorageCapacity per StorageClass and topology segment for drivers with ``storageCapacity`` enabled.

If capacity objects were supplied, for example by a cluster dump, those are used instead and shrink as volumes are provisioned. The
scheduler reads them.

Upstream: kubernetes-csi/external-provisioner, pkg/capacity (capacity.go), which polls its driver.
"""

from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b

from kubesim.api import quantity
from kubesim.api.storage_driver import CAPACITIES, DRIVERS, TOTAL, storage_driver
from kubesim.apiserver.requests import create, delete, update
from kubesim.client.informer import looks_at
from kubesim.controllers.contract import DONE, Burst, ControllerBase, Intent, Mapper, Result, View, nobody
from kubesim.controllers.volume import CLASSES, PROVISIONED_BY, VOLUMES, annotations_of
from kubesim.controllers.volume.drivers import Provisioned, Segments
from kubesim.kernel.time import SECOND
from kubesim.types import Object

NAMESPACE = "kube-system"
DRIVER_LABEL = "csi.storage.k8s.io/drivername"
ENDLESS = 2**62


def driver_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a CSIDriver that has or had ``storageCapacity`` enabled."""
    tracked = [each for each in (old, new) if each is not None and (each.get("spec") or {}).get("storageCapacity")]
    return (tracked[0]["metadata"]["name"],) if tracked else ()


@looks_at("spec.capacity")
def volume_to_driver(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the driver of a PersistentVolume that was created, deleted or resized."""
    volume = new if new is not None else old
    name = annotations_of(volume or {"metadata": {}}).get(PROVISIONED_BY, "")
    driver = view.get(DRIVERS, name)
    return (name,) if driver is not None and (driver.get("spec") or {}).get("storageCapacity") else ()


def class_to_driver(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the driver of a changed StorageClass."""
    storage_class = new if new is not None else old
    return driver_to_key(view, None, view.get(DRIVERS, storage_class["provisioner"])) if storage_class is not None else ()


@looks_at("metadata.labels")
def node_to_drivers(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the capacity-tracking drivers that have a topology key."""
    tracked = [each for each in view.list(DRIVERS) if (each.get("spec") or {}).get("storageCapacity")]
    return [each["metadata"]["name"] for each in tracked if storage_driver(each).topology_key]


class CsiCapacity(ControllerBase):
    """Reconciles drivers by name."""

    name = "csi-storage-capacity"
    resource = CAPACITIES
    watches: Mapping[str, Mapper] = {
        DRIVERS: driver_to_key,
        CLASSES: class_to_driver,
        CAPACITIES: nobody,
    }
    late_watches: Mapping[str, Mapper] = {VOLUMES: volume_to_driver, "nodes": node_to_drivers}
    late_ns = SECOND

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Bring the driver's capacities up to date. O(its classes and segments)."""
        classes = {each["metadata"]["name"] for each in view.list(CLASSES) if each["provisioner"] == key}
        if given := [each for each in view.list(CAPACITIES) if each["storageClassName"] in classes and TOTAL in annotations_of(each)]:
            left = ((each, view.derived(Provisioned).left_of(each)) for each in given)
            return Result([update(CAPACITIES, _shrunk(each, size)) for each, size in left if size != quantity.value(each["capacity"])])
        known = {
            each["metadata"]["name"]: each
            for each in view.list(CAPACITIES)
            if (each["metadata"].get("labels") or {}).get(DRIVER_LABEL) == key
        }
        wanted = {each["metadata"]["name"]: each for each in _capacities(key, view)}
        intents: list[Intent] = [delete(CAPACITIES, NAMESPACE, name) for name in known if name not in wanted]
        new = [create(CAPACITIES, NAMESPACE, each) for name, each in wanted.items() if name not in known]
        for name, each in wanted.items():
            if name in known and known[name].get("capacity") != each["capacity"]:
                intents.append(update(CAPACITIES, {**known[name], "capacity": each["capacity"]}))
        return Result([*intents, Burst(new, expected=("AlreadyExists",))]) if intents or new else DONE


def _shrunk(capacity: Object, left_bytes: int) -> Object:
    """Set the remaining capacity. The scheduler prefers ``maximumVolumeSize``, so that is capped too."""
    text = quantity.from_value(left_bytes, quantity.BINARY)
    is_larger = quantity.value(capacity.get("maximumVolumeSize", "0")) > left_bytes
    return {**capacity, "capacity": text, **({"maximumVolumeSize": text} if is_larger else {})}


def _capacities(name: str, view: View) -> Sequence[Object]:
    obj = view.get(DRIVERS, name)
    if obj is None or not (obj.get("spec") or {}).get("storageCapacity"):
        return ()
    driver, provisioned = storage_driver(obj), view.derived(Provisioned)
    found = []
    for storage_class in view.list(CLASSES):
        if storage_class["provisioner"] != name:
            continue
        for segment in view.derived(Segments).of(driver):
            free = provisioned.free_bytes(name, driver, segment)
            place = blake2b(f"{name}/{storage_class['metadata']['name']}/{segment}".encode(), digest_size=8).hexdigest()
            found.append({
                "apiVersion": "storage.k8s.io/v1",
                "kind": "CSIStorageCapacity",
                "metadata": {"name": f"csisc-{place}", "namespace": NAMESPACE, "labels": {DRIVER_LABEL: name}},
                "storageClassName": storage_class["metadata"]["name"],
                "nodeTopology": {"matchLabels": {driver.topology_key: segment}} if driver.topology_key else {},
                "capacity": quantity.canonical(f"{(ENDLESS if free is None else free) // 1024}Ki"),
            })  # fmt: skip
    return found


CONTROLLER = CsiCapacity
