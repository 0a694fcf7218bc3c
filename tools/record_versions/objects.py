"""The objects that the cases are made of, and their paths in the REST API."""

from typing import Any

Object = dict[str, Any]
HOST = "kubernetes.io/hostname"
STORAGE_CLASS = "disks"


def make(api_version: str, kind: str, name: str, namespace: str = "", **fields: Any) -> Object:
    """Return an object with the given top-level fields."""
    metadata = {"name": name, "namespace": namespace} if namespace else {"name": name}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def node(number: int, cores: int, memory_gib: int) -> Object:
    """Return the node ``n<number>``."""
    capacity = {"cpu": str(cores), "memory": f"{memory_gib}Gi", "pods": "110"}
    made = make("v1", "Node", f"n{number}", status={"capacity": capacity, "allocatable": capacity})
    made["metadata"]["labels"] = {HOST: f"n{number}"}
    return made


def pod(name: str, millicores: int, memory_mib: int, app: str = "", namespace: str = "default", **spec: Any) -> Object:
    """Return a Pod. Its placement is recorded under ``app``, by default its name."""
    requests = {"cpu": f"{millicores}m", "memory": f"{memory_mib}Mi"}
    container = {"name": "main", "image": "trace:1", "resources": {"requests": requests}}
    made = make("v1", "Pod", name, namespace, spec={"terminationGracePeriodSeconds": 0, "containers": [container], **spec})
    made["metadata"]["labels"] = {"app": app or name}
    return made


def storage_class(provisioner: str) -> Object:
    """Return the class of all claims and volumes."""
    return make("storage.k8s.io/v1", "StorageClass", STORAGE_CLASS, provisioner=provisioner, volumeBindingMode="WaitForFirstConsumer")


def claim(name: str, size: str) -> Object:
    """Return a PersistentVolumeClaim."""
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": STORAGE_CLASS, "resources": {"requests": {"storage": size}}}
    return make("v1", "PersistentVolumeClaim", name, "default", spec=spec)


def volume(name: str, size: str, host: str) -> Object:
    """Return a local PersistentVolume."""
    term = {"matchExpressions": [{"key": HOST, "operator": "In", "values": [host]}]}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": STORAGE_CLASS,
        "capacity": {"storage": size},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        "local": {"path": f"/mnt/{name}"},
    }
    return make("v1", "PersistentVolume", name, spec=spec)


def collection_path(obj: Object) -> str:
    """Return the path to which an object is posted. The version may be one whose kinds kubesim does not know yet."""
    kind = obj["kind"].lower()
    endings = {"s": "ses", "y": "ies"}
    plural = kind[:-1] + endings.get(kind[-1], kind[-1] + "s")
    prefix = "/api/v1" if obj["apiVersion"] == "v1" else f"/apis/{obj['apiVersion']}"
    if namespace := obj["metadata"].get("namespace"):
        return f"{prefix}/namespaces/{namespace}/{plural}"
    return f"{prefix}/{plural}"
