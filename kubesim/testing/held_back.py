"""Tells whether something other than the built-in controllers keeps a cluster's workloads from becoming available."""

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.observe.listener import WriteListener
from kubesim.testing.promises.admission import may_mutate, may_refuse
from kubesim.testing.promises.at_rest import cluster_of
from kubesim.testing.promises.state import DEPLOYMENTS, REPLICA_SETS, RESOURCES, Lister
from kubesim.testing.promises.terms import has, is_active
from kubesim.types import Object

WORKLOAD_CONTROLLERS = ("deployment-controller", "replicaset-controller", "node-lifecycle-controller", "serviceaccount-controller")
VOLUME_CONTROLLERS = (
    "csi-attacher", "csi-provisioner", "ephemeral-volume-controller", "persistentvolume-attach-detach-controller",
    "persistentvolume-binder-controller",
)  # fmt: skip
BUILT_IN_FINALIZERS = {"foregroundDeletion", "orphan", "batch.kubernetes.io/job-tracking"}


def runs(objects: Lister, *controllers: str) -> bool:
    """Whether all of these controllers run, built in or replaced by the user."""
    cluster = cluster_of(objects)
    return cluster is None or set(controllers) <= set(cluster._running_controllers())


def are_replicas_held_back(objects: Lister) -> bool:
    """Whether a controller is left out, admission interferes, or an object waits for a controller of the user."""
    if not runs(objects, *WORKLOAD_CONTROLLERS) or may_mutate(objects, [REPLICA_SETS]):
        return True
    workloads = [*objects(DEPLOYMENTS), *objects(REPLICA_SETS)]
    if any(map(meta.is_terminating, workloads)):
        return True
    cluster = cluster_of(objects)
    if cluster is not None and not cluster.converged and has_obstacle(cluster):
        return True
    return any(_is_pod_held_back(objects, pod) for pod in objects("pods") if not has(pod, "Ready"))


def _is_pod_held_back(objects: Lister, pod: Object) -> bool:
    spec = pod["spec"]
    if not is_active(pod):
        return _awaits_finalizer(pod)
    if not spec.get("nodeName"):
        return bool(spec.get("schedulingGates")) or spec.get("schedulerName") != "default-scheduler"
    if spec.get("volumes") and not runs(objects, *VOLUME_CONTROLLERS):
        return True
    if meta.annotations_of(pod).get("kubesim.dev/ready-after") == "never":
        return True
    if not runs(objects, "root-ca-certificate-publisher-controller"):
        return True
    return not all(has(pod, gate["conditionType"]) for gate in spec.get("readinessGates") or ())


def _awaits_finalizer(obj: Object) -> bool:
    return meta.is_terminating(obj) and not BUILT_IN_FINALIZERS.issuperset(meta.finalizers_of(obj))


def has_obstacle(cluster: Cluster) -> bool:
    """Whether a built-in controller retries, and the cluster has something that may rightly make it do so without end."""
    if not any(worker.queue.waiting_count for worker in cluster.parts.controllers.workers):
        return False
    objects, resources = cluster.objects, RESOURCES.values()
    if may_refuse(objects, resources, "CREATE", "UPDATE", "DELETE") or list(objects("resourcequotas")):
        return True
    if not runs(objects, "serviceaccount-controller") or any(_awaits_finalizer(obj) for each in resources for obj in objects(each)):
        return True
    return any(_has_name_taken(each, objects) for each in objects("statefulsets.apps"))


def _has_name_taken(stateful_set: Object, objects: Lister) -> bool:
    namesakes = [pod for pod in objects("pods") if meta.key_of(pod).rpartition("-")[0] == meta.key_of(stateful_set)]
    return not all(meta.is_controlled_by(pod, stateful_set) for pod in namesakes)


def is_only_retrying(cluster: Cluster) -> bool:
    """Run for longer than any back-off. Return whether only Events and Leases were written, and the user's controllers are idle."""
    written: list[str] = []
    resources = [name for name in cluster.apiserver.registry.by_name if not name.startswith(("events", "leases."))]
    listener = WriteListener(lambda time_ns, request, obj, revision: written.append(request.resource), *resources)
    cluster.apiserver.audit.append(listener)
    cluster.run_for("20m")
    cluster.apiserver.audit.remove(listener)
    return not written and cluster.supervisor.is_idle and not cluster.supervisor.errors()
