"""Builds the Node and Lease objects that a kubelet writes, as pure functions.

Upstream: pkg/kubelet/kubelet_node_status.go, nodestatus/setters.go, component-helpers/apimachinery/lease.
"""

from collections.abc import Mapping
from functools import lru_cache
from hashlib import blake2b

from kubesim.api.meta import labels_of, without_keys
from kubesim.api.node_labels import HOSTNAME, registered_labels
from kubesim.kernel.time import format_micro_time, format_time
from kubesim.kubelet.image_names import digest_of, repository_of
from kubesim.kubelet.interfaces.cni import node_address, pod_cidr
from kubesim.kubelet.interfaces.cri import ImageService
from kubesim.kubelet.node_conditions import healthy_conditions
from kubesim.types import Object

VOLUME_FIELDS = ("volumesAttached", "volumesInUse")
ENDPOINTS = {"kubeletEndpoint": {"Port": 10250}}
IMAGE_CACHE_SIZE = 4096


def complete_node(node: Object, index: int, capacity: Mapping[str, str], version: str, now_ns: int) -> Object:
    """Return a Node as its kubelet registers it, with defaults for whatever ``node`` leaves out. Raises ValueError if it has no name.

    ``index`` is the node's serial number, from which its address and Pod CIDR are derived.
    """
    named = with_node_defaults(node, index)
    return {**named, "status": node_status(node.get("status") or {}, named["metadata"]["name"], index, capacity, version, now_ns)}


def with_node_defaults(node: Object, index: int) -> Object:
    """Return the Node with its default labels and Pod CIDR, but without a status. Raises ValueError if it has no name."""
    metadata = node.get("metadata") or {}
    name = metadata.get("name")
    if not name:
        raise ValueError("node: metadata.name: missing: expected the name of the node")
    spec = dict(node.get("spec") or {})
    spec.setdefault("podCIDR", pod_cidr(index))
    spec.setdefault("podCIDRs", [spec["podCIDR"]])
    labels = registered_labels({HOSTNAME: name, **(metadata.get("labels") or {})})
    return {"apiVersion": "v1", "kind": "Node", "metadata": {**metadata, "labels": labels}, "spec": spec}


def node_status(given: Object, name: str, index: int, capacity: Mapping[str, str], version: str, now_ns: int) -> Object:
    """The status of a healthy node. Fields in ``given`` are kept, and ``allocatable`` defaults to ``capacity``."""
    amounts = given.get("capacity") or given.get("allocatable") or dict(capacity)
    address = [{"type": "InternalIP", "address": node_address(index)}, {"type": "Hostname", "address": name}]
    machine_id = blake2b(name.encode(), digest_size=16).hexdigest()
    system_uuid = f"{machine_id[:8]}-{machine_id[8:12]}-{machine_id[12:16]}-{machine_id[16:20]}-{machine_id[20:]}"
    # The apiserver stores each field of ``nodeInfo`` that a Node leaves out as an empty string.
    given_info = {name: value for name, value in (given.get("nodeInfo") or {}).items() if value != ""}
    info = {
        "machineID": machine_id, "systemUUID": system_uuid, "bootID": system_uuid, "kernelVersion": "6.12.0", "osImage": "kubesim",
        "containerRuntimeVersion": "containerd://2.2.0", "kubeletVersion": version, "kubeProxyVersion": "", "operatingSystem": "linux",
        "architecture": "amd64", **given_info,
    }  # fmt: skip
    status = {
        "capacity": amounts, "allocatable": given.get("allocatable") or amounts, "conditions": healthy_conditions(format_time(now_ns)),
        "addresses": given.get("addresses") or address, "daemonEndpoints": ENDPOINTS, "nodeInfo": info,
    }  # fmt: skip
    return {**{key: value for key, value in given.items() if key not in status and key != "phase"}, **status}


def lacks_kubelet_status(node: Object) -> bool:
    """Whether no kubelet has written a Node's status. It then has no conditions, or those of the node lifecycle controller."""
    conditions = node["status"].get("conditions")
    return not conditions or conditions[0].get("reason") == "NodeStatusNeverUpdated"


def with_stored_volumes(status: Object, stored: Object) -> Object:
    """The status with ``volumesAttached`` and ``volumesInUse`` taken from ``stored``, because separate patches maintain those."""
    if status.keys().isdisjoint(VOLUME_FIELDS) and stored.keys().isdisjoint(VOLUME_FIELDS):
        return status
    return {
        **{name: value for name, value in status.items() if name not in VOLUME_FIELDS},
        **{name: stored[name] for name in VOLUME_FIELDS if name in stored},
    }


def allocatable_changes(old: Object, new: Object) -> Object:
    """Return the merge patch for ``allocatable`` between two versions of a Node's status.

    If a client has changed the capacity of an extended resource but not its allocatable amount, the patch sets the amount to the new
    capacity.
    """
    before, after = old.get("capacity") or {}, new.get("capacity") or {}
    if before is after:
        return {}
    old_allocatable, new_allocatable = old.get("allocatable") or {}, new.get("allocatable") or {}
    changed = (name for name in before | after if "/" in name and before.get(name) != after.get(name))
    return {name: after.get(name) for name in changed if old_allocatable.get(name) == new_allocatable.get(name)}


def merge_registration(existing: Object, registering_node: Object) -> Object:
    """An existing Node after a kubelet has taken it over: the kubelet's labels are set again, and a missing podCIDR is added."""
    labels = {**labels_of(existing), **labels_of(registering_node)}
    spec: Object = {**(existing.get("spec") or {})}
    if "podCIDR" in registering_node["spec"]:  # a restored node may have none
        spec.setdefault("podCIDR", registering_node["spec"]["podCIDR"])
        spec.setdefault("podCIDRs", [spec["podCIDR"]])
    return {**existing, "metadata": {**existing["metadata"], "labels": labels}, "spec": spec}


def with_labels_and_taints_of(stored: Object, node: Object) -> Object:
    """Return ``node`` with the labels and taints of ``stored``. It keeps only the labels that every kubelet sets (updateDefaultLabels)."""
    own_keys = registered_labels({HOSTNAME: ""})
    own_labels = {key: value for key, value in labels_of(node).items() if key in own_keys}
    metadata = {**node["metadata"], "labels": {**labels_of(stored), **own_labels}}
    spec = without_keys(node["spec"], "taints")
    if taints := (stored.get("spec") or {}).get("taints"):
        spec = {**spec, "taints": taints}
    return {**node, "metadata": metadata, "spec": spec}


def lease_of(node: Object, duration_seconds: int, now_ns: int) -> Object:
    """The Lease that is a node's heartbeat, owned by its Node."""
    metadata = node["metadata"]
    owner = {"apiVersion": "v1", "kind": "Node", "name": metadata["name"], "uid": metadata["uid"]}
    spec = {"holderIdentity": metadata["name"], "leaseDurationSeconds": duration_seconds, "renewTime": format_micro_time(now_ns)}
    return {
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": metadata["name"], "namespace": "kube-node-lease", "ownerReferences": [owner]}, "spec": spec,
    }  # fmt: skip


def reported_images(images: ImageService, now_ns: int, count_max: int) -> list[Object]:
    """Return the Node's ``status.images``: the ``count_max`` largest images, each named by digest and by tag."""
    return [_image_status(name, images.image_ref(name), size) for name, size in images.list_images(now_ns)[:count_max]]


@lru_cache(IMAGE_CACHE_SIZE)  # the nodes of a cluster have the same few images
def _image_status(image: str, ref: str, size_bytes: int) -> Object:
    name = image.partition("@")[0]
    tag = name.rpartition("/")[2].partition(":")[2]
    return {"names": [ref, f"{repository_of(image)}:{tag or 'latest'}"], "sizeBytes": size_bytes}


def image_name_of(reported: Object) -> str | None:
    """Return the name by which Pods have pulled an entry of ``status.images``, or None if no simulated kubelet has reported it.

    The entry has the full name, such as ``docker.io/library/nginx:latest`` for ``nginx``. But its digest is a hash of the Pods' name.
    """
    ref, tagged = reported["names"][0], reported["names"][-1]
    digest = ref.partition("@")[2]
    spellings = []
    for name in (tagged.removesuffix(":latest"), tagged):
        without_registry = name.removeprefix("docker.io/")
        spellings += [without_registry.removeprefix("library/"), without_registry, name.replace("/library/", "/", 1), name]
    return next((name for name in spellings if digest == f"sha256:{digest_of(name)}"), None)


def address_of(node: Object) -> str:
    """Return the address that Pods report as ``hostIP``: the first InternalIP, or else the first address of any type."""
    addresses = node["status"]["addresses"]
    internal = [each["address"] for each in addresses if each["type"] == "InternalIP"]
    return str((internal or [each["address"] for each in addresses])[0])
