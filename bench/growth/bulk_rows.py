"""The table of bulk operations. A row has one kind of object, and the operations that are applied to all objects of that kind in turn."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from bench.growth import objects
from bench.growth.objects import App, named
from bench.shapes import Object
from kubesim.testing import builders

NAMESPACE = "default"
OBJECTS_PER_NODE = 4
DAEMON_SET_COUNT = 2
ROLLING_KINDS = ("Deployment", "StatefulSet", "DaemonSet")  # an update replaces their Pods

# The operations are methods of the classes in bulk_operations.py.
DELETIONS = ("delete_foreground", "recreate", "delete")
PLAIN = ("create", "update", *DELETIONS)
OWNING = ("create", "update", "orphan", "adopt", "replace", *DELETIONS)
SCALING = ("create", "update", "scale_to_zero", "scale_up", "orphan", "adopt", "replace", *DELETIONS)
ON_NODES = ("add", "fail", "restore", "drain", "remove")


class Row(NamedTuple):
    """One kind of object, in a cluster of any size."""

    kind: str
    build: Callable[[int, int], list[Object]]  # (number, version) -> the object of that kind, and then any that are applied with it
    operations: Sequence[str]
    dependents: Mapping[str, int] = {}  # by kind: how many objects come and go with each one
    beside: Callable[[int], list[Object]] = lambda size: []  # what the cluster has beforehand
    features: Sequence[str] = ()  # of the nodes and the classes, as in objects.py
    access: str = "local"  # or "ha" for three control planes, or "http"


def app_name(number: int) -> str:
    """The name of a row's object."""
    return f"app-{number}"


def _workload(kind: str, number: int, version: int, features: Sequence[str] = (), cpu: str = "10m") -> list[Object]:
    name = app_name(number)
    template = objects.template(name, cpu, features, version=version if kind in ROLLING_KINDS else 1)
    return [objects.workload(kind, App(name, NAMESPACE), 1, template)]


def _replica_set(number: int, version: int) -> list[Object]:
    (replica_set,) = _workload("ReplicaSet", number, version)
    replica_set["spec"]["replicas"] = 1
    return [replica_set]


def _replication_controller(number: int, version: int) -> list[Object]:
    name = app_name(number)
    spec = {"replicas": 1, "selector": {"app": name}, "template": objects.template(name, "10m")}
    return [named("v1", "ReplicationController", name, NAMESPACE, spec=spec)]


def _stateful_set(number: int, version: int) -> list[Object]:
    (stateful_set,) = _workload("StatefulSet", number, version)
    del stateful_set["spec"]["volumeClaimTemplates"]
    return [stateful_set]


def _stateful_set_with_disk(number: int, version: int) -> list[Object]:
    (stateful_set,) = _workload("StatefulSet", number, version)
    stateful_set["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenDeleted": "Delete"}
    return [stateful_set]


def _daemon_set(number: int, version: int) -> list[Object]:
    """Only the Pods grow in number, with the nodes, because each DaemonSet must look at each node."""
    (daemon_set,) = _workload("DaemonSet", number, version)
    daemon_set["spec"]["updateStrategy"] = builders.rolling(surge=0, unavailable="100%")
    return [daemon_set]


def _job(number: int, version: int) -> list[Object]:
    """Only a Job with its own selector can adopt the Pods of an earlier one."""
    (job,) = _workload("Job", number, version)
    job["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/run-for": "never"}
    job["spec"] |= {"manualSelector": True, "selector": {"matchLabels": {"app": app_name(number)}}}
    return [job]


def _selected_pods(size: int) -> list[Object]:
    return [pod for number in range(size) for pod in _workload("Pod", number, version=1)]


def _service(number: int, version: int) -> list[Object]:
    return [builders.service(app_name(number), port=80 + version)]


def _budget(number: int, version: int) -> list[Object]:
    return objects.beside_workload("Pod", App(app_name(number), NAMESPACE), 2 * (version - 1), ["budgets"])


def _config_map(number: int, version: int) -> list[Object]:
    return [builders.config_map(app_name(number), version=str(version))]


def _namespace(number: int, version: int) -> list[Object]:
    name = app_name(number)
    return [builders.namespace(name), builders.pod(namespace=name, cpu="10m")]


def _custom_resource(number: int, version: int) -> list[Object]:
    return [named("example.com/v1", "App", app_name(number), NAMESPACE)]


def _claim(number: int, version: int) -> list[Object]:
    """The claims differ in size, and every third selects a volume by a label."""
    spec: Object = {"accessModes": ["ReadWriteOnce"], "storageClassName": "manual", "resources": {"requests": {"storage": _size(number)}}}
    if number % 3 == 0:
        spec["selector"] = {"matchLabels": {"for": app_name(number)}}
    return [named("v1", "PersistentVolumeClaim", app_name(number), NAMESPACE, spec=spec)]


def _size(number: int) -> str:
    return f"{1024 + number}Mi"


def _equal_claim(number: int, version: int) -> list[Object]:
    spec = objects.DISK_CLAIM | {"storageClassName": "manual"}
    return [named("v1", "PersistentVolumeClaim", app_name(number), NAMESPACE, spec=spec)]


def _volumes(size: int) -> list[Object]:
    """A volume for each claim, and another for its successor, since a released volume is not bound again."""
    volumes = []
    for number in range(size):
        spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "manual", "hostPath": {"path": "/data"}}
        for name in (f"first-{number}", f"second-{number}"):
            volume = named("v1", "PersistentVolume", name, spec=spec | {"capacity": {"storage": _size(number)}})
            volume["metadata"]["labels"] = {"for": app_name(number)}
            volumes.append(volume)
    return volumes


_deployment = partial(_workload, "Deployment")
_DEPLOYMENTS = Row("Deployment", _deployment, SCALING, {"ReplicaSet": 1, "Pod": 1})
_CLAIMS = Row("PersistentVolumeClaim", _equal_claim, PLAIN, beside=_volumes)
_NODES = Row("Node", partial(_deployment, cpu="2"), ON_NODES)  # the Pods are so large that the scheduler gives one to each node
_WITH_DISK = {"Pod": 1, "PersistentVolumeClaim": 1}
_WITH_DEVICE = partial(_workload, "Pod", features=["devices"])

ROWS = {
    "deployments": _DEPLOYMENTS,
    "replicasets": Row("ReplicaSet", _replica_set, SCALING, {"Pod": 1}),
    "replicationcontrollers": Row("ReplicationController", _replication_controller, SCALING, {"Pod": 1}),
    "statefulsets": Row("StatefulSet", _stateful_set, SCALING, {"ControllerRevision": 1, "Pod": 1}),
    "daemonsets": Row("DaemonSet", _daemon_set, OWNING, {"ControllerRevision": 1, "Pod": 1}),
    "jobs": Row("Job", _job, OWNING, {"Pod": 1}),
    "pods": Row("Pod", partial(_workload, "Pod"), PLAIN),
    "services": Row("Service", _service, (*PLAIN, "create", "replace"), {"EndpointSlice": 1}, _selected_pods),
    "budgets": Row("PodDisruptionBudget", _budget, PLAIN, beside=_selected_pods),
    "configmaps": Row("ConfigMap", _config_map, PLAIN),
    "namespaces": Row("Namespace", _namespace, ("create", "update", "delete", "recreate"), {"Pod": 1}),
    "custom_resources": Row("App", _custom_resource, PLAIN, features=["operator"]),
    "claims": _CLAIMS,
    "unequal_claims": _CLAIMS._replace(build=_claim),
    "provisioned_disks": Row("StatefulSet", _stateful_set_with_disk, PLAIN, _WITH_DISK | {"PersistentVolume": 1, "VolumeAttachment": 1}),
    "local_disks": Row("StatefulSet", _stateful_set_with_disk, ("create", "update", "delete"), _WITH_DISK, features=["local_volumes"]),
    "devices": Row("Pod", _WITH_DEVICE, PLAIN, {"ResourceClaim": 1}, features=["devices"]),
    "nodes": _NODES,
    "ha_deployments": _DEPLOYMENTS._replace(access="ha"),
    "ha_claims": _CLAIMS._replace(access="ha"),
    "ha_nodes": _NODES._replace(access="ha"),
    "http_deployments": _DEPLOYMENTS._replace(access="http"),
}
