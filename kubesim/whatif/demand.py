"""Prepare manifests for the what-if commands ``capacity`` (how many copies of a workload fit) and ``plan`` (what applying them would do).

These commands count the Pods that a simulated cluster creates and schedules. Some workloads would get no Pods there, such as suspended Jobs
and custom resources, and so would be missed. This module rewrites them so that they do, or reports them as uncounted.

The *demand* is here the Pods that the manifests will create. A workload is named by the key ``namespace/Kind/name``.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from kubesim.api.documents import value_at
from kubesim.api.meta import annotations_of, name_of, namespace_of, with_annotations, with_field, without_field
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.names import resource_of
from kubesim.cluster.workload_checks import TEMPLATES
from kubesim.kubelet.adoption import RUN_FOREVER_ANNOTATION
from kubesim.snapshot.assumptions import AUTOSCALERS
from kubesim.snapshot.versions import known_kind
from kubesim.types import Object
from kubesim.whatif.pods import has_scheduler, is_active, is_movable, node_of, workload_of
from kubesim.workload.manifests import Item, Manifest

# A custom resource with one of these fields anywhere in its spec probably creates Pods.
WORKLOAD_FIELD_NAMES = frozenset(("containers", "replicas", "instances", "resources", "podTemplate", "image", "minReplicaCount"))
SCALABLE_KINDS = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")


@dataclass
class Demand:
    """A manifest rewritten for simulation.

    ``uncounted`` maps each workload that cannot be simulated to the reason. ``rewritten`` has a sentence for the user about each change.
    ``substitutes`` maps each ReplicaSet that stands for a custom workload to that workload.
    """

    manifest: Manifest
    uncounted: dict[str, str] = field(default_factory=dict)
    rewritten: list[str] = field(default_factory=list)
    substitutes: dict[str, str] = field(default_factory=dict)

    @property
    def warnings(self) -> list[str]:
        """One sentence for each workload that is uncounted or was rewritten."""
        return [*(f"{name} is not counted: {why}" for name, why in self.uncounted.items()), *self.rewritten]


def schedulable_demand(cluster: Cluster, manifest: Manifest, is_applied: bool = False) -> Demand:
    """Rewrite a manifest so that all its Pods are created and scheduled.

    Set ``is_applied`` if the manifest will be applied to the cluster, as ``plan`` does. Jobs and bare Pods then never finish, because they
    would otherwise seem to fit by running one after another. A custom workload then counts only the replicas that do not exist yet.
    """
    demand = Demand(manifest)
    items: list[Item] = []
    minimums = _minimum_replicas([*cluster.objects(AUTOSCALERS), *(item.object for item in manifest.items)])
    for item in manifest.items:
        obj = item.object
        name = workload_key(obj)
        minimum = minimums.get(name, 0)
        kind = known_kind(obj["apiVersion"], obj["kind"])
        resource = kind.resource if kind else ""  # empty for a custom resource
        if not resource and _has_key_at_any_depth(obj.get("spec"), WORKLOAD_FIELD_NAMES):
            items += _substitute_replica_set(cluster, item, max(replica_count(obj), minimum), is_applied, demand)
        elif resource == "cronjobs.batch" and is_applied:
            demand.rewritten.append(f"{name} is left out; give a Job to plan room for its Pods")
        elif resource in TEMPLATES:  # a built-in workload; ``TEMPLATES`` has the path of its Pod template
            obj = _made_schedulable(cluster, obj, TEMPLATES[resource], is_applied, demand)
            obj = _scaled_to_minimum(cluster, obj, resource, minimum, is_applied, demand)
            items.append(item.with_object(obj))
        else:
            items.append(item)
    demand.manifest = replace(manifest, items=tuple(items))
    return demand


def scale_to_minimums(cluster: Cluster) -> None:
    """Scale workloads up to their HorizontalPodAutoscaler's ``minReplicas`` now. The controller does so even without metrics."""
    for name, minimum in _minimum_replicas(list(cluster.objects(AUTOSCALERS))).items():
        namespace, kind, object_name = name.split("/", 2)
        if kind not in SCALABLE_KINDS:
            continue
        target = cluster.apiserver.peek(resource_of(cluster.apiserver, kind).name, namespace, object_name)
        if target and 0 < replica_count(target) < minimum:  # the autoscaler leaves a workload with zero replicas alone
            cluster.scale(kind, object_name, minimum, namespace)


def deferred_workloads(cluster: Cluster) -> dict[str, str]:
    """Return the workloads that will need capacity later, with the reason: suspended, gated, or waiting for another scheduler."""
    found = {workload_key(job): "the Job is suspended" for job in cluster.objects("jobs.batch") if job["spec"].get("suspend")}
    for pod in cluster.objects("pods"):
        if is_movable(pod) and not node_of(pod):
            if "schedulingGates" in pod["spec"]:
                found[workload_of(cluster, pod)] = "its Pods have scheduling gates"
            elif not has_scheduler(cluster, pod):
                found[workload_of(cluster, pod)] = f"its Pods wait for the scheduler {pod['spec']['schedulerName']}"
    return found


def workload_key(obj: Object) -> str:
    """Return ``namespace/Kind/name`` of an object of a manifest."""
    return f"{namespace_of(obj) or 'default'}/{obj['kind']}/{name_of(obj) or obj['metadata'].get('generateName', '')}"


def replica_count(obj: Object) -> int:
    """Return ``spec.replicas``, or 1 if that is not a number."""
    count = value_at(obj, "spec.replicas")
    return count if type(count) is int else 1


def _minimum_replicas(objects: list[Object]) -> dict[str, int]:
    """Return the minimum replicas by workload, from HorizontalPodAutoscalers and KEDA ScaledObjects."""
    found = {}
    for obj in objects:
        if obj["kind"] not in ("HorizontalPodAutoscaler", "ScaledObject"):
            continue
        minimum = value_at(obj, "spec.minReplicas") or value_at(obj, "spec.minReplicaCount")
        target = value_at(obj, "spec.scaleTargetRef")
        if type(minimum) is int and isinstance(target, dict):
            found[f"{namespace_of(obj) or 'default'}/{target.get('kind', 'Deployment')}/{target.get('name')}"] = minimum
    return found


def _scaled_to_minimum(cluster: Cluster, obj: Object, resource: str, minimum: int, is_applied: bool, demand: Demand) -> Object:
    """If a workload has fewer replicas than its autoscaler's ``minimum``, raise them to that minimum.

    If the manifest will be applied and the cluster already runs more than the minimum, the workload gets that larger number.
    """
    if obj["kind"] not in SCALABLE_KINDS or not isinstance(obj.get("spec"), dict) or not 0 < replica_count(obj) < minimum:
        return obj
    live = cluster.apiserver.peek(resource, namespace_of(obj) or "default", name_of(obj)) if is_applied else None
    demand.rewritten.append(f"{workload_key(obj)} is counted with the minimum of its autoscaler, {minimum:,} replicas")
    return with_field(obj, ("spec", "replicas"), max(minimum, replica_count(live) if live else 0))


def _made_schedulable(cluster: Cluster, obj: Object, path: str, is_applied: bool, demand: Demand) -> Object:
    """Remove ``suspend``, scheduling gates and an unknown ``schedulerName``. A malformed workload is left for ``apply`` to reject.

    ``path`` leads to the Pod template, as in "spec.template". The changes are recorded in ``demand.rewritten``.
    """
    template = value_at(obj, path) if path else obj  # a bare Pod is its own template
    spec = value_at(template, "spec")
    if not isinstance(spec, dict):
        return obj
    changes: list[str] = []  # each completes "is counted as if"
    if obj["kind"] == "Job" and obj["spec"].get("suspend") is True:
        obj = with_field(obj, ("spec", "suspend"), False)
        changes.append("it were not suspended")
    if spec.get("schedulingGates"):
        changes.append("it had no scheduling gates")
        spec = without_field(spec, ("schedulingGates",))
    if isinstance(spec.get("schedulerName"), str) and spec["schedulerName"] and not has_scheduler(cluster, template):
        changes.append(f"it used the default scheduler in place of {spec['schedulerName']}")
        spec = without_field(spec, ("schedulerName",))
    if changes:
        demand.rewritten.append(f"{workload_key(obj)} is counted as if {' and '.join(changes)}")
    template = {**template, "spec": spec}
    if is_applied and obj["kind"] in ("Job", "Pod"):
        template = _never_finishing(template)
    return with_field(obj, tuple(path.split(".")), template) if path else template


def _substitute_replica_set(cluster: Cluster, item: Item, replicas: int, is_applied: bool, demand: Demand) -> Iterator[Item]:
    """Yield a ReplicaSet in place of a custom workload with a Deployment-like spec. Record any other as uncounted."""
    obj = item.object
    name = workload_key(obj)
    if obj["kind"] == "ScaledObject":  # KEDA's autoscaler looks like a workload, but only scales another one
        return
    if not isinstance(value_at(obj, "spec.template.spec.containers"), list) or not isinstance(obj["spec"].get("replicas", 1), int):
        demand.uncounted[name] = "its controller is not simulated; give the workloads that it makes"
        return
    if is_applied:
        neighbours = cluster.apiserver.peek_all("pods", namespace_of(obj) or "default")
        existing_count = sum(workload_of(cluster, pod) == name for pod in neighbours if is_active(pod))
        replicas = max(replicas - existing_count, 0)
    object_name = f"{obj['kind'].lower()}-{name_of(obj)}"[:63].rstrip("-.")  # it must also be a valid label value
    template = obj["spec"]["template"]
    labels = {**(value_at(template, "metadata.labels") or {}), "kubesim.dev/stand-in": object_name}
    template = {"metadata": {"labels": labels}, "spec": {**template["spec"], "restartPolicy": "Always"}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    metadata = {"name": object_name, "namespace": namespace_of(obj) or "default"}
    demand.rewritten.append(
        f"{name} has no simulated controller; {replicas:,} Pods of its template are counted as the ReplicaSet {object_name}"
    )
    replica_set = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata, "spec": spec}
    demand.substitutes[workload_key(replica_set)] = name
    yield item.with_object(_made_schedulable(cluster, replica_set, "spec.template", is_applied, demand))


def _has_key_at_any_depth(value: Any, keys: frozenset[str]) -> bool:
    if isinstance(value, dict):
        return not keys.isdisjoint(value) or any(_has_key_at_any_depth(each, keys) for each in value.values())
    return isinstance(value, list) and any(_has_key_at_any_depth(each, keys) for each in value)


def _never_finishing(pod: Object) -> Object:
    """Annotate a Pod or template so that its simulated containers never exit. Malformed metadata is left as it is."""
    pod = {**pod, "metadata": pod.get("metadata") or {}}
    is_well_formed = isinstance(pod["metadata"], dict) and hasattr(annotations_of(pod), "keys")  # both are mappings
    return with_annotations(pod, RUN_FOREVER_ANNOTATION) if is_well_formed else pod
