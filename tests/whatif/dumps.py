"""Small dumps, written as a real apiserver would print them. Each node has 4 CPUs."""

import json

from kubesim import Cluster

BORN = "2026-03-01T08:00:00Z"
ZONE, HOST = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
POOLS = {"pools": [{"name": "main", "price": 1}]}
RESTRICTED = {
    "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}  # fmt: skip


def obj(version, kind, name, namespace=None, labels=None, owner=None, **fields):
    metadata = {"name": name, "uid": f"{kind}-{name}".lower(), "creationTimestamp": BORN, "labels": labels or {}}
    if namespace:
        metadata["namespace"] = namespace
    if owner:
        reference = {key: owner[key] for key in ("apiVersion", "kind")} | {key: owner["metadata"][key] for key in ("name", "uid")}
        metadata["ownerReferences"] = [{**reference, "controller": True}]
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def node(name, labels=None, taints=(), more=None):
    """A ready node with 4 CPUs, in the pool main."""
    amounts = {"cpu": "4", "memory": "16Gi", "pods": "110", **(more or {})}
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": BORN, "lastTransitionTime": BORN}
    status = {"capacity": amounts, "allocatable": amounts, "conditions": [ready]}
    labels = {HOST: name, ZONE: "east", "pool": "main", **(labels or {})}
    return obj("v1", "Node", name, labels=labels, spec={"taints": list(taints)}, status=status)


def container(cpu, name="main", **more):
    return {"name": name, "image": f"{name}:1", "resources": {"requests": {"cpu": cpu}} if cpu else {}, **more}


def spec(cpu="1", **more):
    return {"containers": [container(cpu)], **more}


def pod(name, on, pod_spec, labels=None, owner=None):
    kinds = ("PodScheduled", "Initialized", "ContainersReady", "Ready")
    running = {"ready": True, "started": True, "restartCount": 0, "imageID": "", "state": {"running": {"startedAt": BORN}}}
    asks = any({"cpu", "memory"} & each["resources"].get("requests", {}).keys() for each in pod_spec["containers"])
    status = {
        "phase": "Running",
        "qosClass": "Burstable" if asks else "BestEffort",
        "startTime": BORN,
        "conditions": [{"type": each, "status": "True", "lastTransitionTime": BORN} for each in kinds],
        "containerStatuses": [{"name": each["name"], "image": each["image"], **running} for each in pod_spec["containers"]],
    }
    return obj("v1", "Pod", name, "shop", labels, owner, spec={**pod_spec, "nodeName": on}, status=status)


def workload(labels, replicas, pod_spec):
    return {"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod_spec}}


def app(name, nodes, template, admitted=None):
    """A dumped Deployment with its ReplicaSet, Service and Pods. ``admitted`` is the Pods' spec, if admission changed it."""
    labels, count = {"app": name}, len(nodes)
    hashed = {**labels, "pod-template-hash": "5d8f7c"}
    status = {"replicas": count, "readyReplicas": count, "availableReplicas": count, "observedGeneration": 1}
    deployment = obj("apps/v1", "Deployment", name, "shop", labels, spec=workload(labels, count, template), status=status)
    wanted = workload(hashed, count, template)
    owner = obj("apps/v1", "ReplicaSet", f"{name}-5d8f7c", "shop", hashed, deployment, spec=wanted, status=status)
    service = obj("v1", "Service", name, "shop", spec={"selector": labels, "clusterIP": "None", "ports": [{"port": 80}]})
    pods = [pod(f"{name}-5d8f7c-p{number}", on, admitted or template, hashed, owner) for number, on in enumerate(nodes)]
    return [deployment, owner, service, *pods]


def budget(name, **rule):
    return obj("policy/v1", "PodDisruptionBudget", name, "shop", spec={"selector": {"matchLabels": {"app": name}}, **rule})


def namespace(labels=None):
    return obj("v1", "Namespace", "shop", labels=labels, status={"phase": "Active"})


def manifest(name, replicas, pod_spec, kind="Deployment", version="apps/v1", **more):
    body = workload({"app": name}, replicas, pod_spec) | more
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": body}


def database(replicas, size="1Gi", **more):
    """The manifest of a StatefulSet of small Pods, each with a volume of the class disks."""
    claim = {"storageClassName": "disks", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    claims = [{"metadata": {"name": "data"}, "spec": claim}]
    return manifest("db", replicas, spec("100m", **more), "StatefulSet", serviceName="db", volumeClaimTemplates=claims)


def storage(nodes, key=ZONE, limit=25, **driver):
    """The class disks with its driver, as a dump has them."""
    name, version = "disks.example.com", "storage.k8s.io/v1"
    entry = {"name": name, "topologyKeys": [key], "allocatable": {"count": limit}}
    return [
        obj(version, "StorageClass", "disks", provisioner=name, volumeBindingMode="WaitForFirstConsumer"),
        obj(version, "CSIDriver", name, spec={"attachRequired": True, **driver}),
        *(obj(version, "CSINode", each, spec={"drivers": [{**entry, "nodeID": each}]}) for each in nodes),
    ]


def local_volume(key, value):
    """The claim ledger, bound to a disk in the one machine that has this label."""
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
    request = {"volumeName": "ledger", "resources": {"requests": {"storage": "1Gi"}}}
    claim = obj("v1", "PersistentVolumeClaim", "ledger", "shop", spec=common | request, status={"phase": "Bound"})
    claim["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    terms = [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]
    disk = {
        "capacity": {"storage": "1Gi"},
        "local": {"path": "/mnt/disk"},
        "claimRef": {"namespace": "shop", "name": "ledger", "uid": claim["metadata"]["uid"]},
        "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
    }
    return [claim, obj("v1", "PersistentVolume", "ledger", spec=common | disk, status={"phase": "Bound"})]


def definition(kind, group="example.com"):
    names = {"kind": kind, "plural": f"{kind.lower()}s", "singular": kind.lower(), "listKind": f"{kind}List"}
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    conditions = [
        {"type": "NamesAccepted", "reason": "NoConflicts", "message": "no conflicts found"},
        {"type": "Established", "reason": "InitialNamesAccepted", "message": "the initial names have been accepted"},
    ]
    status = {"conditions": [each | {"status": "True", "lastTransitionTime": BORN} for each in conditions], "acceptedNames": names}
    body = {"group": group, "scope": "Namespaced", "names": names, "versions": versions}
    return obj("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{names['plural']}.{group}", spec=body, status=status)


def load(*objects):
    return Cluster.from_snapshot(list(objects))


def added(plan):
    return sum(each["count"] for each in plan.add)


def warns(answer, *words):
    return any(word.lower() in warning.lower() for warning in answer.warnings for word in words)


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(content))
    return path


def listed(*objects):
    return {"apiVersion": "v1", "kind": "List", "items": objects}
