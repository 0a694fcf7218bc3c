"""An autoscaler as a component of a cluster: informers in, requests to the apiserver out, and kubelets for the machines."""

from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from kubesim.api.conditions import is_true
from kubesim.api.errors import ApiError
from kubesim.api.meta import controller_of, name_of, namespace_of, uid_of
from kubesim.api.node_labels import release_patch
from kubesim.api.node_template import NodeTemplate, ObjectsOf
from kubesim.api.problems import Problem
from kubesim.apiserver.requests import Request, create, delete, get, patch
from kubesim.autoscaler.base import Autoscaler
from kubesim.autoscaler.ca.autoscaler import ClusterAutoscaler
from kubesim.autoscaler.environment import with_taints
from kubesim.autoscaler.karpenter.autoscaler import Karpenter
from kubesim.autoscaler.karpenter.node_pools import NODE_POOLS
from kubesim.autoscaler.options import read_priorities
from kubesim.autoscaler.records import Node, Pod
from kubesim.autoscaler.settings import AutoscalerSettings
from kubesim.autoscaler.view import BUDGETS, RESOURCES, state_of
from kubesim.client.contract import Link
from kubesim.client.events import EventRecorder
from kubesim.client.informer import Informer, InformerFactory, looks_at
from kubesim.kubelet.kubelets import Kubelets
from kubesim.scheduler import Plugin, SchedulerConfig
from kubesim.scheduler.state import UNSCHEDULABLE_TAINT, is_terminal
from kubesim.types import Object

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
PRIORITIES = "cluster-autoscaler-priority-expander"
CONTROLLERS = {
    "ReplicaSet": "replicasets.apps",
    "ReplicationController": "replicationcontrollers",
    "StatefulSet": "statefulsets.apps",
    "Job": "jobs.batch",
}
POD_PARTS = (
    "spec", "metadata.labels", "metadata.annotations", "metadata.ownerReferences", "metadata.deletionTimestamp",
    "status.phase=Succeeded|Failed", "status.conditions.PodScheduled=False", "status.nominatedNodeName", "status.startTime",
    "status.conditions.Ready=True",
)  # fmt: skip
NODE_PARTS = ("spec", "metadata.labels", "metadata.annotations", "status.allocatable", "status.conditions.Ready=True")
WITH_STATUS = (
    BUDGETS,
    "persistentvolumeclaims",
    "persistentvolumes",
    "resourceclaims.resource.k8s.io",
    "csistoragecapacities.storage.k8s.io",
)


class ApiEnvironment:
    """The ``Environment`` of a cluster."""

    records_events = True

    def __init__(self, link: Link, kubelets: Kubelets, component: str) -> None:
        self.kernel, self._link, self._kubelets = kubelets.kernel, link, kubelets
        self._recorder = EventRecorder(link, component)
        self._itself = {
            "kind": "ConfigMap",
            "apiVersion": "v1",
            "metadata": {"name": f"{component}-status", "namespace": "kube-system", "uid": ""},
        }

    def register_node(self, node: Object, template: NodeTemplate) -> None:
        """Start a kubelet, and publish the node's CSINode and devices."""
        self._kubelets.add_node(node)
        for pod in template.static_pods:
            self._kubelets.add_static_pod(name_of(node), pod)
        if template.companions(node):
            self._link.send(
                get("nodes", "", name_of(node)), lambda stored: self._publish(template, node if isinstance(stored, ApiError) else stored)
            )

    def _publish(self, template: NodeTemplate, node: Object) -> None:
        for resource, obj in template.companions(node):
            self._link.send(create(resource, namespace_of(obj), obj))

    def update_node(self, node: Node, add: Sequence[Object] = (), remove: Sequence[str] = (), cordoned: bool | None = None) -> None:
        """Read the node and patch it, again after a conflict."""

        def read(stored: Any) -> None:
            if not isinstance(stored, ApiError):
                gone = [*remove, UNSCHEDULABLE_TAINT[0]] if cordoned is False else remove
                spec = {"taints": with_taints(stored["spec"], add, gone) or None} | (
                    {} if cordoned is None else {"unschedulable": cordoned or None}
                )
                body = {"metadata": {"resourceVersion": stored["metadata"]["resourceVersion"]}, "spec": spec}
                self._link.send(patch("nodes", "", node.name, body), written)

        def written(outcome: Any) -> None:
            if isinstance(outcome, ApiError) and outcome.code == 409:
                self.update_node(node, add, remove, cordoned)

        self._link.send(get("nodes", "", node.name), read)

    def delete_node(self, node: Node) -> None:
        """Stop the kubelet, and delete the Node and its Pods."""
        if node.name in self._kubelets.nodes:
            self._kubelets.remove(node.name, delete_object=False)
        if body := release_patch(node.obj):
            self._link.send(patch("nodes", "", node.name, body))
        self._link.send(delete("nodes", "", node.name))
        for pod in [pod for pod in node.pods.values() if pod.obj["spec"].get("nodeName")]:
            self._delete(pod, 0)

    def _delete(self, pod: Pod, grace_seconds: int | None, done: Callable[[Any], None] | None = None) -> None:
        namespace, name = namespace_of(pod.obj), name_of(pod.obj)
        if pod.moves:
            condition = {"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC"}
            self._link.send(
                patch("pods", namespace, name, {"metadata": {"uid": pod.uid}, "status": {"conditions": [condition]}}, "strategic", "status")
            )
        options = {} if grace_seconds is None else {"gracePeriodSeconds": grace_seconds}
        self._link.send(delete("pods", namespace, name, preconditions={"uid": pod.uid}, **options), done)

    def evict(self, pod: Pod, grace_seconds_max: int | None, done: Callable[[bool], object], forces: bool = False) -> None:
        """Use the Eviction API."""

        def answered(outcome: Any) -> None:
            done(not isinstance(outcome, ApiError))

        if forces:
            self._delete(pod, None, answered)
            return
        metadata, options = {"name": name_of(pod.obj), "namespace": namespace_of(pod.obj)}, {"preconditions": {"uid": pod.uid}}
        is_capped = grace_seconds_max is not None and pod.obj["spec"].get("terminationGracePeriodSeconds", 30) > grace_seconds_max
        capped = {"gracePeriodSeconds": grace_seconds_max} if is_capped else {}
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options | capped}
        self._link.send(Request("create", "pods", metadata["namespace"], metadata["name"], eviction, "eviction"), answered)

    def event(self, subject: Pod | Node | None, type_: str, reason: str, message: str) -> None:
        """Events about the autoscaler itself refer to its status ConfigMap, as upstream's do."""
        self._recorder.event(subject.obj if subject else self._itself, type_, reason, message[:1024])


def start_autoscaler(
    settings: AutoscalerSettings,
    link: Link,
    kubelets: Kubelets,
    objects: ObjectsOf,
    warnings: list[Problem],
    scheduler: SchedulerConfig | None,
    plugins: Iterable[type[Plugin]],
    absent_owners: Container[str] = (),
) -> Autoscaler:
    """Start an autoscaler in a running cluster, whose ``objects`` give the templates of new nodes. Raises ValueError for a bad pool."""
    environment = ApiEnvironment(link, kubelets, settings.name)
    autoscaler = settings.make(settings.cloud(objects, warnings), environment, warnings, scheduler, plugins)
    factory = InformerFactory(link)
    factory.informer("nodes").add_handler(looks_at(*NODE_PARTS)(partial(_on_node, autoscaler)))
    factory.informer("pods").add_handler(looks_at(*POD_PARTS)(partial(_on_pod, autoscaler)))
    for resource in RESOURCES:
        handler = partial(_on_budget, autoscaler) if resource == BUDGETS else partial(autoscaler.object_changed, resource)
        factory.informer(resource).add_handler(handler if resource in WITH_STATUS else looks_at("metadata.labels", "spec")(handler))
    if isinstance(autoscaler, Karpenter):
        _watch_node_pools(autoscaler, link, factory)
    elif isinstance(autoscaler, ClusterAutoscaler):
        controllers = {kind: factory.informer(resource) for kind, resource in CONTROLLERS.items()}
        autoscaler.view.has_controller = partial(_has_controller, controllers, absent_owners)
        if "priority" in autoscaler.options.expander and not autoscaler.priorities:
            factory.informer("configmaps", field_selector=f"metadata.name={PRIORITIES}").add_handler(partial(_on_priorities, autoscaler))
    factory.start()
    return autoscaler


def _has_controller(controllers: Mapping[str, Informer], absent_owners: Container[str], pod: Pod) -> bool:
    """Owners that a dump lacks count as existing. Upstream takes a custom kind for the built-in one of its name, except a StatefulSet."""
    (kind, name), reference = pod.owner, controller_of(pod.obj) or {}
    if f"{pod.info.namespace}/{name}" in controllers[kind].objects:
        return True
    return reference["uid"] in absent_owners if reference["apiVersion"] in ("v1", "apps/v1", "batch/v1") else kind == "StatefulSet"


def _on_node(autoscaler: Autoscaler, old: Object | None, new: Object | None) -> None:
    if new is not None:
        autoscaler.node_changed(new)
    elif old is not None:
        autoscaler.node_removed(name_of(old))


def _on_pod(autoscaler: Autoscaler, old: Object | None, new: Object | None) -> None:
    """A Pod matters from the scheduler's first verdict to its end."""
    if old is not None and (new is None or is_terminal(new) or uid_of(old) != uid_of(new)):
        autoscaler.pod_removed(uid_of(old), is_true(new if new and uid_of(new) == uid_of(old) else old, "DisruptionTarget"))
    if new is not None and not is_terminal(new) and any(state := state_of(new)):
        known = autoscaler.view.pods.get(uid_of(new))
        if known is not None and _is_same(known.obj, new) and state_of(known.obj) == state:
            known.info.obj = new
        else:
            autoscaler.pod_changed(autoscaler.view.make_pod(new, autoscaler.kernel.now_ns), *state)


def _is_same(old: Object, new: Object) -> bool:
    fields = ("labels", "annotations", "ownerReferences", "deletionTimestamp")
    return old["spec"] == new["spec"] and all(old["metadata"].get(field) == new["metadata"].get(field) for field in fields)


def _on_budget(autoscaler: Autoscaler, old: Object | None, new: Object | None) -> None:
    def seen(budget: Object | None) -> object:
        return budget and (budget["spec"], (budget.get("status") or {}).get("disruptionsAllowed"))

    if seen(old) != seen(new):
        autoscaler.object_changed(BUDGETS, old, new)


def _on_priorities(autoscaler: ClusterAutoscaler, old: Object | None, new: Object | None) -> None:
    try:
        autoscaler.priorities = read_priorities((new.get("data") or {}).get("priorities")) if new else {}
    except ValueError as error:
        autoscaler.warn(f"data.priorities: {error}", f"ConfigMap {PRIORITIES}")


def _watch_node_pools(karpenter: Karpenter, link: Link, factory: InformerFactory) -> None:
    """NodePools are watched as soon as they are served."""
    own = InformerFactory(link)
    own.informer(NODE_POOLS).add_handler(looks_at("spec")(partial(karpenter.node_pool_changed)))

    def on_definition(old: Object | None, new: Object | None) -> None:
        if new is not None and name_of(new) == NODE_POOLS and is_true(new, "Established") and not (old and is_true(old, "Established")):
            own.start()

    factory.informer(DEFINITIONS).add_handler(on_definition)
