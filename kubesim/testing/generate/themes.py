"""The themes of lifecycles: the objects to begin with, and what may happen to them. A change is an operation of ``steps.py``."""

from typing import Any, NamedTuple

from kubesim.testing.generate import specs
from kubesim.testing.generate.choices import OneOf, maybe, rarely
from kubesim.testing.generate.objects import ZONE
from kubesim.testing.generate.specs import FLAG, REPLICAS, TOLERATIONS, VERSIONS, manifest, pod, template, workload
from kubesim.testing.generate.steps import NAMESPACE
from kubesim.types import Object

Change = tuple[Any, ...] | OneOf
ANY = OneOf(*range(12))  # the position of an object among those of its kind
SHORT_PAUSES = OneOf("0s", "2ms", "1s", "3s", "8s", "20s", "40s", "70s")
PAUSES = OneOf(*SHORT_PAUSES.values, "3m", "12m", "12m")


class Theme(NamedTuple):
    """The first of ``objects`` is the main one."""

    objects: list[Any]
    changes: OneOf
    pauses: OneOf = PAUSES


def _edit(kind: str, which: Any = ANY, **fields: Any) -> Change:
    return "patch", kind, which, {"spec": OneOf(*({name: value} for name, value in fields.items()))}


def _mark(kind: Any, **metadata: Any) -> Change:
    return "patch", kind, ANY, {"metadata": metadata}


def _remove(*kinds: str) -> Change:
    return "remove", OneOf(*kinds), ANY, {"propagationPolicy": OneOf("Background", "Foreground", "Orphan")}


def _fault(*kinds: str, **parameters: Any) -> Change:
    return "inject", {"kind": OneOf(*kinds), **parameters}


DELETE_POD = ("remove", "Pod", ANY, {"gracePeriodSeconds": rarely(0)})
POD_LOSS = OneOf(DELETE_POD, DELETE_POD, ("evict", ANY), _edit("Pod", activeDeadlineSeconds=1))
RELABEL = _mark("Pod", labels=OneOf({"app": "b"}, {"app": "a"}, {"statefulset.kubernetes.io/pod-name": None}))
OWNERSHIP = OneOf(RELABEL, ("add", pod()), _mark("Pod", ownerReferences=None), ("hold", "Pod", ANY), ("release",))
TAINTS = [
    maybe({"key": "dedicated", "effect": OneOf("NoSchedule", "NoExecute")}),
    rarely({"key": "spot", "value": "yes", "effect": "NoExecute"}),
]
NODE_EDIT = OneOf(
    *[_edit("Node", taints=TAINTS)] * 2,
    _edit("Node", unschedulable=FLAG, taints=None),
    _mark("Node", labels={"disk": OneOf("ssd", "ssd", None), ZONE: maybe("zone-a", "zone-b")}),
)
NODE_FAILURE = _fault("fail-node", "fail-node", "shutdown-node", node=ANY, duration=maybe("30s", "100s", "400s"))
NODE_LOSS = OneOf(NODE_FAILURE, NODE_FAILURE, ("heal",), ("heal",), ("replace-node", ANY))
OUTAGE = _fault("crash", "pause", component="kube-controller-manager", duration=OneOf("1s", "15s", "130s"))
API_FAULT = OneOf(
    _fault("conflict", "lost-request", "lost-request", probability=0.4, duration="25s"),
    _fault("delay-event", resource=OneOf("pods", "pods", "replicasets.apps", "jobs.batch"), delay="5s", duration="25s"),
)
TROUBLE = OneOf(NODE_LOSS, NODE_EDIT, OUTAGE, API_FAULT, API_FAULT)
OUT_OF_SERVICE = _edit("Node", taints=[{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}])
SCALE = _edit("Deployment", replicas=REPLICAS)
ROLL_OUT = _edit("Deployment", replicas=REPLICAS, template=VERSIONS)
DEPLOYMENT = workload("Deployment", {})


def _workload(obj: Object, edits: Object, *changes: Change) -> Theme:
    kind = obj["kind"]
    update = _edit(kind, template=VERSIONS)
    replace = OneOf(_remove(kind), ("add", obj))
    return Theme([obj], OneOf(update, update, _edit(kind, **edits), POD_LOSS, OneOf(OWNERSHIP, replace), TROUBLE, *changes))


def _replicated(kind: str) -> Theme:
    cost = _mark("Pod", annotations={"controller.kubernetes.io/pod-deletion-cost": OneOf("-5", "7")})
    scale = _edit(kind, replicas=REPLICAS)
    return _workload(workload(kind, specs.REPLICA_SET_EDITS), specs.REPLICA_SET_EDITS, scale, scale, scale, cost, OWNERSHIP)


def _deployment() -> Theme:
    obj = workload("Deployment", specs.DEPLOYMENT_EDITS, strategy=specs.DEPLOYMENT_EDITS["strategy"])
    pause = _edit("Deployment", paused=OneOf(True, False, False))
    child = OneOf(_remove("ReplicaSet"), _edit("ReplicaSet", replicas=REPLICAS), ("hold", "ReplicaSet", ANY))
    return _workload(obj, specs.DEPLOYMENT_EDITS, SCALE, ROLL_OUT, OneOf(pause, pause, child))


def _stateful_set() -> Theme:
    scale = _edit("StatefulSet", replicas=REPLICAS)
    return _workload(
        specs.STATEFUL_SET, specs.STATEFUL_SET_EDITS, scale, scale, OneOf(POD_LOSS, POD_LOSS, _remove("PersistentVolumeClaim"))
    )


def _daemon_set() -> Theme:
    obj = workload("DaemonSet", specs.DAEMON_SET_EDITS, updateStrategy=specs.DAEMON_UPDATES)
    tolerations = [maybe({"key": "dedicated", "operator": "Exists", "effect": maybe("NoSchedule", "NoExecute")})]
    placement = {"spec": OneOf({"nodeSelector": OneOf(None, None, {"disk": "ssd"})}, {"tolerations": tolerations})}
    return _workload(obj, specs.DAEMON_SET_EDITS, NODE_EDIT, OneOf(NODE_EDIT, NODE_LOSS, _edit("DaemonSet", template=placement)))


def _job() -> Theme:
    resize = ("patch", "Job", ANY, {"spec": OneOf(*({"completions": size, "parallelism": size} for size in (2, 4)))})
    suspend = _edit("Job", suspend=OneOf(True, False, False))
    edits = OneOf(_edit("Job", **specs.JOB_EDITS), _edit("Job", parallelism=OneOf(1, 3)), resize)
    disown = OneOf(_mark("Pod", labels={"batch.kubernetes.io/controller-uid": None}), _mark("Pod", ownerReferences=None))
    changes = OneOf(
        OneOf(disown, API_FAULT), ("add", specs.JOB), _remove("Job"), edits, edits, suspend, suspend, POD_LOSS, POD_LOSS, TROUBLE
    )
    return Theme([specs.JOB, specs.JOB], changes, OneOf(SHORT_PAUSES, PAUSES))


def _cron_job() -> Theme:
    edit = OneOf(_edit("CronJob", **specs.CRON_JOB_EDITS), _edit("CronJob", suspend=OneOf(True, False, False)))
    changes = OneOf(edit, edit, _remove("Job", "Job", "CronJob"), ("add", specs.CRON_JOB), POD_LOSS, OneOf(OUTAGE, API_FAULT), ("heal",))
    return Theme([specs.CRON_JOB], changes, OneOf(SHORT_PAUSES, "50s"))


def _service() -> Theme:
    backend = workload("Deployment", {}, template=template(hostname=maybe("host"), subdomain=maybe("a", "b")))
    edit = _edit("Service", "a", **specs.SERVICE_EDITS)
    outside = [
        manifest("v1", "Service", {"ports": specs.PORTS}, "outside"),
        manifest("v1", "Endpoints", None, "outside", subsets=specs.SUBSETS),
    ]
    drift = OneOf(("patch", "Endpoints", "outside", {"subsets": specs.SUBSETS}), ("patch", "EndpointSlice", ANY, {"endpoints": []}))
    loss = ("remove", OneOf("Service", "EndpointSlice", "Endpoints"), ANY, {})
    label = _mark("Service", labels={"tier": OneOf("front", "back", None)})
    return Theme(
        [specs.SERVICE, backend, *outside], OneOf(edit, edit, OneOf(drift, label), loss, ROLL_OUT, POD_LOSS, OWNERSHIP, NODE_LOSS, TROUBLE)
    )


def _budget() -> Theme:
    edit = OneOf(("patch", "PodDisruptionBudget", ANY, {"spec": specs.BUDGET_LIMITS}), _remove("PodDisruptionBudget"))
    changes = OneOf(edit, ROLL_OUT, ROLL_OUT, ("evict", ANY), ("evict", ANY), POD_LOSS, OWNERSHIP, TROUBLE)
    return Theme([specs.BUDGET, DEPLOYMENT, rarely(workload("StatefulSet", {}))], changes)


def _autoscaler() -> Theme:
    demand = ("demand", "Deployment", OneOf("20m", "100m", "160m", "250m", "400m", "1"))
    edit = _edit("HorizontalPodAutoscaler", **specs.AUTOSCALER_EDITS)
    return Theme([specs.AUTOSCALER, DEPLOYMENT], OneOf(demand, demand, demand, edit, OneOf(SCALE, ROLL_OUT, POD_LOSS, OUTAGE)))


def _node() -> Theme:
    tolerant = pod(tolerations=TOLERATIONS)
    pressure = _fault("disk-pressure", "memory-pressure", "lose-lease", node=ANY, duration="100s")
    others = OneOf(pressure, OUT_OF_SERVICE, DELETE_POD, OUTAGE, API_FAULT)
    return Theme([DEPLOYMENT, tolerant, tolerant], OneOf(*[("add", tolerant), NODE_EDIT, NODE_LOSS] * 2, others))


def _storage() -> Theme:
    user = pod(volumes=specs.MOUNTS)
    add = ("add", OneOf(user, user, specs.CLAIM, specs.VOLUME))
    loss = ("remove", OneOf("PersistentVolumeClaim", "PersistentVolumeClaim", "PersistentVolume"), ANY, {})
    grow = _edit("PersistentVolumeClaim", resources={"requests": {"storage": "3Gi"}})
    changes = OneOf(add, add, add, loss, POD_LOSS, OneOf(grow, NODE_LOSS, OUT_OF_SERVICE), TROUBLE)
    return Theme([specs.CLAIM, specs.STORAGE_CLASS, specs.VOLUME, specs.CLAIM, user], changes)


def _namespace() -> Theme:
    secret = manifest("v1", "Secret", None, OneOf(*"pqrs"))
    add = ("add", OneOf(secret, secret, OneOf(DEPLOYMENT, specs.QUOTA, pod())))
    own = ("own", ANY, OneOf("Secret", "Secret", "Deployment", "Pod", "Node"), ANY, FLAG)
    hold = OneOf(("hold", "Secret", ANY), ("release",))
    defaults = OneOf(
        _remove("ServiceAccount", "ConfigMap"), ("patch", "ConfigMap", ANY, {"data": None}), ("remove", "Namespace", NAMESPACE, {})
    )
    others = OneOf(_edit("ResourceQuota", **specs.QUOTA_EDITS), SCALE, defaults, TROUBLE)
    changes = OneOf(add, add, own, own, own, hold, _remove("Secret"), _remove("Secret", "Deployment"), POD_LOSS, others, others)
    return Theme([DEPLOYMENT, secret, secret, secret, maybe(specs.QUOTA)], changes)


THEMES = {
    "Deployment": _deployment(),
    "ReplicaSet": _replicated("ReplicaSet"),
    "ReplicationController": _replicated("ReplicationController"),
    "StatefulSet": _stateful_set(),
    "DaemonSet": _daemon_set(),
    "Job": _job(),
    "CronJob": _cron_job(),
    "Service": _service(),
    "PodDisruptionBudget": _budget(),
    "HorizontalPodAutoscaler": _autoscaler(),
    "Node": _node(),
    "PersistentVolumeClaim": _storage(),
    "Namespace": _namespace(),
}
