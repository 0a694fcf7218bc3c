"""Infer the topology and total capacity of the storage drivers in a cluster dump.

The results are stored as annotations, from which the simulated CSI drivers decide where new volumes can be provisioned.
"""

from collections import Counter, defaultdict

from kubesim.api import quantity
from kubesim.api.documents import value_at
from kubesim.api.meta import annotations_of, labels_of, name_of, with_annotations
from kubesim.api.node_labels import affinity_keys
from kubesim.api.storage_driver import CAPACITIES, CSI_NODES, SHARED_BY, TOPOLOGY_KEY, TOTAL, finest_key
from kubesim.controllers.volume import CLASSES, NO_PROVISIONER, PROVISIONED_BY, VOLUMES
from kubesim.controllers.volume.drivers import Usage
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object


def learn_storage(snapshot: Snapshot) -> None:
    """Annotate StorageClasses with their topology, and CSIStorageCapacities with their size."""
    _learn_topology(snapshot)
    usage = Usage()  # the space that existing volumes occupy
    capacities = [each for each in snapshot.all(CAPACITIES) if "capacity" in each]
    for volume in snapshot.all(VOLUMES):
        usage.record_volume(volume, name_of(volume))
    drivers = {name_of(each): each["provisioner"] for each in snapshot.all(CLASSES)}
    disks = defaultdict(list)  # a driver's classes share disks if they report equal free space in one topology segment
    for each in capacities:
        disks[drivers.get(each["storageClassName"]), repr(each.get("nodeTopology")), each["capacity"]].append(each)
    for sharing in disks.values():
        classes = ",".join(sorted({each["storageClassName"] for each in sharing}))
        for each in (with_annotations(each, {SHARED_BY: classes}) for each in sharing):
            total = quantity.value(each["capacity"]) + usage.used_bytes_of(each)
            snapshot.put(CAPACITIES, with_annotations(each, {TOTAL: quantity.from_value(total, quantity.BINARY)}))


def _learn_topology(snapshot: Snapshot) -> None:
    """Infer each StorageClass's topology from its PersistentVolumes, or else from its driver's CSINodes.

    Volumes are the better source, because a zonal driver may have a regional class.
    """
    # The number of distinct values of each node label. The finest topology key is chosen by it.
    value_counts = Counter(key for key, _ in {pair for node in snapshot.all("nodes") for pair in labels_of(node).items()})
    keys_by_driver = defaultdict[str, set[str]](set)
    volumes_by_class = defaultdict(list)
    for entry in (entry for each in snapshot.all(CSI_NODES) for entry in value_at(each, "spec.drivers") or ()):
        keys_by_driver[entry["name"]].update(entry.get("topologyKeys") or ())
    for volume in snapshot.all(VOLUMES):
        if PROVISIONED_BY in annotations_of(volume) or "csi" in volume["spec"]:
            volumes_by_class[volume["spec"].get("storageClassName")].append(volume)
    unknown = []
    for each in snapshot.all(CLASSES):
        volumes, driver = volumes_by_class[name_of(each)], each["provisioner"]
        if volumes:
            keys = {key for volume in volumes for key in affinity_keys(volume)}
        else:
            keys = keys_by_driver.get(driver) or _allowed_keys(each)
        if keys or volumes:
            snapshot.put(CLASSES, with_annotations(each, {TOPOLOGY_KEY: finest_key(keys & value_counts.keys(), value_counts)}))
        elif driver not in keys_by_driver and driver != NO_PROVISIONER:
            unknown.append(name_of(each))
    snapshot.warn("neither CSINodes nor volumes show the topology of StorageClasses, so every node can use their new volumes", unknown)


def _allowed_keys(storage_class: Object) -> set[str]:
    return {each["key"] for term in storage_class.get("allowedTopologies", ()) for each in term.get("matchLabelExpressions", ())}
