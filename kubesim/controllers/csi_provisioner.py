"""Simulates the external-provisioner of every CSI driver: provisions volumes for PVCs and deletes released ones.

It serves every provisioner that a StorageClass names, except kubernetes.io/no-provisioner. A PVC is provisioned once it has the
``storage-provisioner`` annotation and, with WaitForFirstConsumer, a selected node. Its data source may be a snapshot or another PVC. The
CSIDriver configures the simulated driver (api/storage_driver.py). A failure is retried when the driver, the data source or the free
capacity changes. Capacity is tracked per topology segment, which is one value of the driver's topology label (volume/topology.py).

The functions named ``x_to_y`` map a watch event to the work queue keys to reconcile. ``@reads_fields`` skips updates that change none of
the listed fields. ``view`` reads the informer caches, and ``view.derived(X)`` returns the shared index ``X`` over them.

Upstream: kubernetes-csi/external-provisioner (controller.go, topology.go), sig-storage-lib-external-provisioner.
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api import quantity
from kubesim.api.errors import ApiError
from kubesim.api.meta import annotations_of, is_terminating, key_of, labels_of, phase_of, with_metadata
from kubesim.api.storage_driver import CAPACITIES, CSI_NODES, DRIVERS, TOPOLOGY_KEY, TOTAL, StorageDriver, storage_driver
from kubesim.api.volume_annotations import PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER
from kubesim.apiserver.requests import create, delete, update
from kubesim.client.informer import reads_fields
from kubesim.controllers.manager.contract import (
    DONE,
    Action,
    ControllerBase,
    Indexes,
    Mapper,
    RecordEvent,
    RequestBatch,
    Result,
    View,
    enqueue_nothing,
)
from kubesim.controllers.volume import CLAIMS, CLASSES, NO_PROVISIONER, VOLUMES, claim_reference, class_of, size_of, waits_for_consumer
from kubesim.controllers.volume.drivers import PendingOperations, ProvisionedStorage, TopologySegments, segments_of, tracks_capacity
from kubesim.controllers.volume.snapshots import SNAPSHOTS, snapshot_of
from kubesim.controllers.volume.topology import (
    allowed_segments,
    class_shown_by,
    drivers_shown_by,
    inferred_key,
    node_affinity,
    refused_access,
    segments_per_volume,
    spreading_number,
)
from kubesim.types import Object

CLAIM_KEY_PREFIX, VOLUME_KEY_PREFIX = "claim ", "volume "  # prefixes of work queue keys


class CannotProvision(Exception):
    """A provisioning failure, worded like the driver's gRPC error."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(f"rpc error: code = {code} desc = {text}")
        self.is_full = code == "ResourceExhausted"


@reads_fields("metadata.annotations", "spec.volumeName")
def provisioner_of(claim: Object) -> tuple[str, ...]:
    """Index function: the provisioner that a claim waits for."""
    name = annotations_of(claim).get(STORAGE_PROVISIONER)
    return (name,) if name and not claim["spec"].get("volumeName") else ()


@reads_fields("metadata.annotations", "spec.volumeName")
def source_of(claim: Object) -> tuple[str, ...]:
    """Index function: the data source (PVC or VolumeSnapshot) of a PVC that awaits provisioning."""
    kind, name = _data_source(claim)
    return (f"{kind} {claim['metadata']['namespace']}/{name}",) if kind and provisioner_of(claim) else ()


def class_segments_of(capacity: Object) -> list[str]:
    """Index function: "<class> <segment>" for each segment of a user-supplied CSIStorageCapacity (one with the TOTAL annotation)."""
    segments = sorted(segments_of(capacity)) or [""]
    return [f"{capacity['storageClassName']} {segment}" for segment in segments] if TOTAL in annotations_of(capacity) else []


def _claim_keys(view: View, index: str, value: str) -> list[str]:
    """Return the work queue keys of the PVCs that an index files under ``value``."""
    return [f"{CLAIM_KEY_PREFIX}{key}" for key in view.indexed(CLAIMS, index, value)]


def claim_to_keys(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a PVC that awaits provisioning, or else the pending clones of that PVC."""
    if new is None:
        return ()
    key = key_of(new)
    if provisioner_of(new):
        return (f"{CLAIM_KEY_PREFIX}{key}",)
    return _claim_keys(view, "source", f"PersistentVolumeClaim {key}")


def volume_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a released volume. When a volume is deleted, enqueue its driver's pending PVCs, which may now fit."""
    if new is None:
        driver = annotations_of(old or {"metadata": {}}).get(PROVISIONED_BY, "")
        return _claim_keys(view, "provisioner", driver)
    if phase_of(new) != "Released" or PROVISIONED_BY not in annotations_of(new):
        return ()
    return (f"{VOLUME_KEY_PREFIX}{new['metadata']['name']}",)


def driver_to_claims(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a driver's pending PVCs when its CSIDriver changes."""
    return _claim_keys(view, "provisioner", new["metadata"]["name"]) if new is not None else ()


@reads_fields("metadata.labels")
def node_to_claims(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue all pending PVCs, because the node's labels may be those of a new topology segment."""
    return [key for each in view.list(CLASSES) for key in _claim_keys(view, "provisioner", each["provisioner"])]


def snapshot_to_claims(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the pending PVCs whose data source is this snapshot."""
    if new is None:
        return ()
    return _claim_keys(view, "source", f"VolumeSnapshot {key_of(new)}")


class CsiProvisioner(ControllerBase):
    """Reconciles claims that ask for a volume, and volumes that are released."""

    name = "csi-provisioner"
    resource = CLAIMS
    activated_by = ("persistentvolumeclaims", "persistentvolumes")
    watches: Mapping[str, Mapper] = {
        CLAIMS: claim_to_keys,
        VOLUMES: volume_to_key,
        CLASSES: enqueue_nothing,
        DRIVERS: driver_to_claims,
        "nodes": node_to_claims,
        CSI_NODES: enqueue_nothing,
        CAPACITIES: enqueue_nothing,
    }
    indexes: Mapping[str, Indexes] = {
        CLAIMS: {"provisioner": provisioner_of, "source": source_of},
        CAPACITIES: {"class-and-segment": class_segments_of},
        VOLUMES: {"shown-class": class_shown_by},
        CSI_NODES: {"shown-driver": drivers_shown_by},
    }

    def __init__(self) -> None:
        self._operations = PendingOperations()  # the simulated driver calls that are in progress, by work queue key

    def custom_resource_mapper(self, resource: str) -> Mapper | None:
        """Watch VolumeSnapshots, which can be data sources."""
        return snapshot_to_claims if resource == SNAPSHOTS else None

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Provision a volume for a PVC, or delete a released volume."""
        if key.startswith(VOLUME_KEY_PREFIX):
            volume = view.get(VOLUMES, key.removeprefix(VOLUME_KEY_PREFIX))
            if volume is None or volume["spec"].get("persistentVolumeReclaimPolicy") != "Delete":
                return DONE
            if phase_of(volume) != "Released" or is_terminating(volume):
                return DONE
            return Result([delete(VOLUMES, "", volume["metadata"]["name"])])
        claim = view.get(CLAIMS, key.removeprefix(CLAIM_KEY_PREFIX))
        storage_class = _class_to_serve(claim, view)
        if claim is None or storage_class is None:
            self._operations.drop(key)
            return DONE
        return self._provision(key, claim, storage_class, view, now_ns)

    def _provision(self, key: str, claim: Object, storage_class: Object, view: View, now_ns: int) -> Result:
        """Start provisioning a PVC, and create its volume once the driver's provisioning time has passed."""
        driver = _driver_settings(claim, storage_class, view)
        text = f'External provisioner is provisioning volume for claim "{key_of(claim)}"'
        start_events = [] if self._operations.has(key) else [RecordEvent(claim, "Normal", "Provisioning", text)]
        left_ns = self._operations.left_ns(key, now_ns, driver.times_ns["provision"])
        if left_ns:
            return Result(start_events, requeue_after_ns=left_ns)
        try:
            volume = new_volume(claim, storage_class, _choose_segments(claim, storage_class, driver, view), driver.topology_key)
        except CannotProvision as failure:
            return Result([*start_events, *_on_provisioning_failure(claim, storage_class, failure, view)])
        name = volume["metadata"]["name"]
        if view.get(VOLUMES, name) is not None:
            return DONE
        usage = view.derived(ProvisionedStorage)
        usage.record_volume(volume, name)

        def on_created(_: Object) -> Sequence[Action]:
            return [RecordEvent(claim, "Normal", "ProvisioningSucceeded", f"Successfully provisioned volume {name}")]

        def on_create_failed(error: ApiError) -> Sequence[Action]:
            if error.reason != "AlreadyExists":
                usage.record_volume(None, name)
                self._operations.keep_done(key)
            return ()

        return Result(
            [*start_events, RequestBatch([create(VOLUMES, "", volume)], on_created, on_create_failed, expected=("AlreadyExists",))]
        )


def _class_to_serve(claim: Object | None, view: View) -> Object | None:
    """Return the PVC's StorageClass if the PVC is ready to be provisioned, else None."""
    if claim is None or claim["spec"].get("volumeName") or is_terminating(claim):
        return None
    storage_class = view.get(CLASSES, class_of(claim))
    provisioner = annotations_of(claim).get(STORAGE_PROVISIONER)
    if storage_class is None or provisioner != storage_class["provisioner"] or provisioner == NO_PROVISIONER:
        return None
    return None if waits_for_consumer(storage_class) and SELECTED_NODE not in annotations_of(claim) else storage_class


def _driver_settings(claim: Object, storage_class: Object, view: View) -> StorageDriver:
    """Return the driver's settings, with the topology key of this claim's volume."""
    name = storage_class["provisioner"]
    driver = storage_driver(view.get(DRIVERS, name))
    key = annotations_of(storage_class).get(TOPOLOGY_KEY, driver.topology_key or None)
    if key is None:
        node_name = annotations_of(claim).get(SELECTED_NODE, "")
        volumes = view.indexed(VOLUMES, "shown-class", f"{name} {class_of(claim)}")
        csi_nodes = view.indexed(CSI_NODES, "shown-driver", name)
        csi_node = csi_nodes.get(node_name) or next(iter(csi_nodes.values()), None)
        counts = view.derived(TopologySegments).counts()
        if node := view.get("nodes", node_name):  # some nodes may lack a label that others have
            counts = {label: counts.get(label, 1) for label in labels_of(node)}
        is_one_pool = driver.capacity_bytes is not None and csi_node is None  # that capacity is published for all nodes together
        key = "" if is_one_pool else inferred_key(claim, storage_class, next(iter(volumes.values()), None), csi_node, counts)
    return driver._replace(topology_key=key)


def _free_bytes(storage_class: Object, driver: StorageDriver, segment: str, view: View) -> int | None:
    """Return the free bytes in a segment, or None if unlimited. User-supplied CSIStorageCapacities override the driver's size."""
    usage, name = view.derived(ProvisionedStorage), storage_class["metadata"]["name"]
    index_values = (f"{name} {segment}", f"{name} ")  # the second finds the capacities that are not limited to a segment
    supplied = [view.get(CAPACITIES, key) for value in index_values for key in view.indexed(CAPACITIES, "class-and-segment", value)]
    driver_free_bytes = usage.free_bytes(storage_class["provisioner"], driver, segment)
    return max((usage.free_bytes_of(each) for each in supplied if each), default=driver_free_bytes)


def _on_provisioning_failure(claim: Object, storage_class: Object, failure: CannotProvision, view: View) -> Sequence[Action]:
    """Record ProvisioningFailed. If a capacity-tracking driver is full, also clear the selected node so that the Pod is rescheduled."""
    text = f'failed to provision volume with StorageClass "{storage_class["metadata"]["name"]}": {failure}'
    event = RecordEvent(claim, "Warning", "ProvisioningFailed", text)
    driver = view.get(DRIVERS, storage_class["provisioner"])
    if not (failure.is_full and SELECTED_NODE in annotations_of(claim) and tracks_capacity(driver)):
        return [event]
    annotations = {key: text for key, text in annotations_of(claim).items() if key != SELECTED_NODE}
    return [event, update(CLAIMS, with_metadata(claim, annotations=annotations))]


def _choose_segments(claim: Object, storage_class: Object, driver: StorageDriver, view: View) -> list[str]:
    """Choose the topology segments of a new volume; none if it can be used anywhere. Raises CannotProvision.

    The first has enough space, and is the selected node's or any that the class allows.
    """
    if "provision" in driver.errors:
        raise CannotProvision("Internal", driver.errors["provision"])
    _check_source(claim, storage_class, view)
    if access := refused_access(storage_class, claim):
        raise CannotProvision("InvalidArgument", f"the driver does not support {access}")
    key = driver.topology_key
    count = segments_per_volume(storage_class)
    node = view.get("nodes", annotations_of(claim).get(SELECTED_NODE, ""))
    is_restricted = storage_class.get("allowedTopologies")
    if key and (node or is_restricted):
        nodes = [node] if node and count == 1 else view.list("nodes")
        allowed = allowed_segments(storage_class, key, map(labels_of, nodes), view.derived(TopologySegments).counts())
    else:
        allowed = view.derived(TopologySegments).of(driver)
    candidates = [each for each in allowed if each == labels_of(node).get(key)] if key and node else allowed
    if not candidates:
        raise CannotProvision("ResourceExhausted", f"no node has the topology {key} that the class allows")
    first = spreading_number(claim) % len(candidates)
    for segment in (*candidates[first:], *candidates[:first]):
        free = _free_bytes(storage_class, driver, segment, view)
        if free is None or free >= size_of(claim):
            position = allowed.index(segment)
            return [*allowed[position:], *allowed[:position]][:count] if count or is_restricted else []
    raise CannotProvision("ResourceExhausted", f"not enough free storage for {claim['spec']['resources']['requests']['storage']}")


def _data_source(claim: Object) -> tuple[str, str]:
    """Return the (kind, name) of a PVC's data source."""
    source = claim["spec"].get("dataSource") or claim["spec"].get("dataSourceRef") or {}
    return source.get("kind", ""), source.get("name", "")


def _check_source(claim: Object, storage_class: Object, view: View) -> None:
    """Raise CannotProvision unless the data source exists, is ready and fits in the requested size."""
    kind, name = _data_source(claim)
    namespace, size = claim["metadata"]["namespace"], size_of(claim)
    if kind == "VolumeSnapshot":
        snapshot = snapshot_of(view, f"{namespace}/{name}")
        if snapshot is None:
            raise CannotProvision("NotFound", f"error getting snapshot {name} from api server")
        status = snapshot.get("status") or {}
        if not status.get("readyToUse"):
            raise CannotProvision("Unavailable", f"snapshot {name} is not Ready")
        restore_size = quantity.value(status.get("restoreSize") or "0")
        if size < restore_size:
            raise CannotProvision(
                "InvalidArgument", f"requested volume size {size} is less than the size {restore_size} for the source snapshot {name}"
            )
    elif kind == "PersistentVolumeClaim":
        original = view.get(CLAIMS, f"{namespace}/{name}")
        if original is None or phase_of(original) != "Bound":
            raise CannotProvision("Unavailable", f"the PVC data source {name} is not bound")
        volume = view.get(VOLUMES, original["spec"]["volumeName"])
        if volume is None or annotations_of(volume).get(PROVISIONED_BY) != storage_class["provisioner"]:
            raise CannotProvision("InvalidArgument", f"the source volume of {name} belongs to another driver")
        if size < size_of(original):
            raise CannotProvision(
                "InvalidArgument", f"new PVC request must be greater than or equal in size to the specified PVC data source {name}"
            )


def new_volume(claim: Object, storage_class: Object, segments: Sequence[str] = (), topology_key: str = "") -> Object:
    """Build the PersistentVolume for a PVC: named after its uid, pre-bound to it, with node affinity for the segments."""
    metadata, spec = claim["metadata"], claim["spec"]
    name = f"pvc-{metadata['uid']}"
    volume: Object = {
        "kind": "PersistentVolume",
        "apiVersion": "v1",
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: storage_class["provisioner"]}},
        "spec": {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "accessModes": spec["accessModes"],
            "claimRef": claim_reference(claim),
            "persistentVolumeReclaimPolicy": storage_class.get("reclaimPolicy", "Delete"),
            "storageClassName": class_of(claim),
            "volumeMode": spec.get("volumeMode", "Filesystem"),
        },
    }
    if "/" in storage_class["provisioner"]:
        # A non-CSI provisioner, such as k8s.io/minikube-hostpath, creates hostPath volumes, which need no attachment.
        volume["spec"]["hostPath"] = {"path": f"/tmp/hostpath-provisioner/{metadata['namespace']}/{metadata['name']}", "type": ""}
    else:
        volume["spec"]["csi"] = {"driver": storage_class["provisioner"], "volumeHandle": name}
    if storage_class.get("mountOptions"):
        volume["spec"]["mountOptions"] = storage_class["mountOptions"]
    if topology_key and segments:
        volume["spec"]["nodeAffinity"] = node_affinity(topology_key, segments)
    return volume


CONTROLLER = CsiProvisioner
