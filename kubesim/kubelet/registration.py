"""Builds the Node and Lease objects that a kubelet writes, as pure functions.

Upstream: pkg/kubelet/kubelet_node_status.go, nodestatus/setters.go, component-helpers/apimachinery/lease.
"""

from collections.abc import Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any

from kubesim.api.node_labels import HOSTNAME, registered_labels
from kubesim.kernel.time import format_micro_time, format_time
from kubesim.kubelet.interfaces.cni import node_address, pod_cidr
from kubesim.kubelet.interfaces.cri import ImageService
from kubesim.kubelet.interfaces.simulated import repository_of
from kubesim.types import Object

CONDITIONS = (
    ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
    ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
)
VOLUMES = ("volumesAttached", "volumesInUse")
ENDPOINTS = {"kubeletEndpoint": {"Port": 10250}}
IMAGES_MAX = 4096
INSTANTS_MAX = 16


def complete_node(node: Object, index: int, capacity: Mapping[str, str], version: str, now_ns: int) -> Object:
    """A Node as its kubelet registers it, with defaults for whatever ``node`` leaves out. Raises ValueError if it has no name."""
    named = with_identity(node, index)
    return {**named, "status": node_status(node.get("status") or {}, named["metadata"]["name"], index, capacity, version, now_ns)}


def with_identity(node: Object, index: int) -> Object:
    """``complete_node`` without the status."""
    metadata = node.get("metadata") or {}
    name = metadata.get("name")
    if not name:
        raise ValueError("node: metadata.name: missing: expected the name of the node")
    spec = dict(node.get("spec") or {})
    spec.setdefault("podCIDR", pod_cidr(index))
    spec.setdefault("podCIDRs", [spec["podCIDR"]])
    labels = registered_labels({HOSTNAME: name, **(metadata.get("labels") or {})})
    return {"apiVersion": "v1", "kind": "Node", "metadata": {**metadata, "labels": labels}, "spec": spec}


def node_status(known: Object, name: str, index: int, capacity: Mapping[str, str], version: str, now_ns: int) -> Object:
    """The status of a healthy node. Fields in ``known`` are kept, and ``allocatable`` defaults to ``capacity``."""
    amounts = known.get("capacity") or known.get("allocatable") or dict(capacity)
    address = [{"type": "InternalIP", "address": node_address(index)}, {"type": "Hostname", "address": name}]
    identity = blake2b(name.encode(), digest_size=16).hexdigest()
    system = f"{identity[:8]}-{identity[8:12]}-{identity[12:16]}-{identity[16:20]}-{identity[20:]}"
    info = {
        "machineID": identity, "systemUUID": system, "bootID": system, "kernelVersion": "6.12.0", "osImage": "kubesim",
        "containerRuntimeVersion": "containerd://2.2.0", "kubeletVersion": version, "kubeProxyVersion": "", "operatingSystem": "linux",
        "architecture": "amd64", **(known.get("nodeInfo") or {}),
    }  # fmt: skip
    status = {
        "capacity": amounts, "allocatable": known.get("allocatable") or amounts, "conditions": healthy(format_time(now_ns)),
        "addresses": known.get("addresses") or address, "daemonEndpoints": ENDPOINTS, "nodeInfo": info,
    }  # fmt: skip
    return {**{key: value for key, value in known.items() if key not in status and key != "phase"}, **status}


@lru_cache(INSTANTS_MAX)  # nodes that register in one instant share their conditions
def healthy(now: str) -> list[Object]:
    """The four conditions of a healthy node, with upstream's reasons and messages."""
    return [
        {"type": type_, "status": status, "lastHeartbeatTime": now, "lastTransitionTime": now, "reason": reason, "message": message}
        for type_, status, reason, message in CONDITIONS
    ]


def ready_conditions(status: Object, now_ns: int) -> Object:
    """The status with the kubelet's four conditions healthy again. Conditions of other components are kept."""
    now = format_time(now_ns)
    old = {condition["type"]: condition for condition in status.get("conditions") or ()}
    own = []
    for condition in healthy(now):
        known = old.pop(condition["type"], None)
        if known is not None and known["status"] == condition["status"]:
            condition = {**condition, "lastTransitionTime": known.get("lastTransitionTime", now)}
        own.append(condition)
    return {**status, "conditions": [*own, *old.values()]}


def with_volumes(status: Object, known: Object) -> Object:
    """The status with ``volumesAttached`` and ``volumesInUse`` taken from ``known``, because separate patches maintain those."""
    if status.keys().isdisjoint(VOLUMES) and known.keys().isdisjoint(VOLUMES):
        return status
    return {
        **{name: value for name, value in status.items() if name not in VOLUMES},
        **{name: known[name] for name in VOLUMES if name in known},
    }


def allocatable_changes(old: Object, new: Object) -> Object:
    """The merge patch that makes ``allocatable`` follow the extended resources of which a client has changed only the capacity."""
    before, after = old.get("capacity") or {}, new.get("capacity") or {}
    if before is after:
        return {}
    had, has = old.get("allocatable") or {}, new.get("allocatable") or {}
    changed = (name for name in before | after if "/" in name and before.get(name) != after.get(name))
    return {name: after.get(name) for name in changed if had.get(name) == has.get(name)}


def registered(existing: Object, wanted: Object) -> Object:
    """An existing Node after a kubelet has taken it over: the kubelet's labels are set again, and a missing podCIDR is added."""
    labels = {**(existing["metadata"].get("labels") or {}), **wanted["metadata"]["labels"]}
    spec: dict[str, Any] = {**(existing.get("spec") or {})}
    if "podCIDR" in wanted["spec"]:  # a restored node may have none
        spec.setdefault("podCIDR", wanted["spec"]["podCIDR"])
        spec.setdefault("podCIDRs", [spec["podCIDR"]])
    return {**existing, "metadata": {**existing["metadata"], "labels": labels}, "spec": spec}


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
    """``status.images``: the largest first, each by digest and by tag."""
    return [_reported(name, images.image_ref(name), size) for name, size in images.list_images(now_ns)[:count_max]]


@lru_cache(IMAGES_MAX)  # the nodes of a cluster have the same few images
def _reported(image: str, ref: str, size_bytes: int) -> Object:
    name = image.partition("@")[0]
    tag = name.rpartition("/")[2].partition(":")[2]
    return {"names": [ref, f"{repository_of(image)}:{tag or 'latest'}"], "sizeBytes": size_bytes}


def address_of(node: Object) -> str:
    """The address that Pods report as ``hostIP``: the first InternalIP, else the first there is."""
    addresses = node["status"]["addresses"]
    internal = [each["address"] for each in addresses if each["type"] == "InternalIP"]
    return str((internal or [each["address"] for each in addresses])[0])
