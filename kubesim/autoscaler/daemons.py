"""Predict the DaemonSet Pods and static Pods of a node that does not exist yet, so that the autoscalers can reserve their resources."""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass

from kubesim.api.meta import labels_of, name_of, namespace_of
from kubesim.api.node_template import MIRROR, NodeTemplate
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.records import Pod
from kubesim.controllers.daemonset.template import Template
from kubesim.types import Object


@dataclass(frozen=True)
class TemplateWithDaemons(NodeTemplate):
    """A node template with an explicit list of DaemonSet and static Pods, in place of those that its labels imply."""

    daemons: Sequence[Pod] = ()


class Daemons:
    """The DaemonSets of a cluster. ``version`` increases whenever the result of ``on`` may have changed.

    A DaemonSet is represented by one of its real Pods once there is one, since admission may have added requests.
    ``make_pod`` parses a Pod object into the autoscaler's ``Pod`` record.
    """

    def __init__(self, make_pod: Callable[[Object], Pod]) -> None:
        self._make_pod = make_pod
        # (namespace, name) of a DaemonSet -> (its Pod template, its parsed node constraints, a Pod made from the template)
        self._daemon_sets: dict[tuple[str, str], tuple[Object, Template, Pod]] = {}
        self._real_pods: dict[tuple[str, str], Pod] = {}  # (namespace, name) of a DaemonSet -> one of its real Pods
        self._static_pods: dict[Hashable, tuple[Object, Pod]] = {}  # keyed by id(manifest); the value keeps the manifest alive
        self.version = 0

    def set(self, daemon_set: Object) -> None:
        """Add a DaemonSet, or replace it."""
        namespace, name = namespace_of(daemon_set), name_of(daemon_set)
        key = (namespace, name)
        pod_template = daemon_set["spec"]["template"]
        if key in self._daemon_sets and self._daemon_sets[key][0] == pod_template:
            return
        owner = {"kind": "DaemonSet", "name": name, "controller": True}
        labels = (pod_template.get("metadata") or {}).get("labels")
        metadata = {"namespace": namespace, "name": name, "labels": labels, "ownerReferences": [owner]}
        spec = {**pod_template["spec"], "containers": list(map(_with_requests, pod_template["spec"]["containers"]))}
        if key in self._daemon_sets:
            self._real_pods.pop(key, None)
        constraints = Template(daemon_set, hash_="")  # the revision hash does not affect on which nodes its Pods run
        self._daemon_sets[key] = (pod_template, constraints, self._make_pod({"metadata": metadata, "spec": spec}))
        self.version += 1

    def remove(self, daemon_set: Object) -> None:
        """Forget a DaemonSet."""
        key = (namespace_of(daemon_set), name_of(daemon_set))
        self._daemon_sets.pop(key, None)
        self._real_pods.pop(key, None)
        self.version += 1

    def observe_pod(self, pod: Pod) -> None:
        """Record a real Pod as the representative of its DaemonSet, unless there is one already."""
        key = (pod.info.namespace, pod.owner[1])  # the owner's name
        if key not in self._real_pods:
            self._real_pods[key] = pod
            if key in self._daemon_sets:
                _, _, template_pod = self._daemon_sets[key]
                # ``facts`` is the parsed spec, and ``requests.real`` has the requests without the defaults that scoring assumes.
                if template_pod.facts.requests.real != pod.facts.requests.real:
                    self.version += 1

    def on(self, template: NodeTemplate) -> list[Pod]:
        """Return the DaemonSet Pods and static Pods that a new node of this template would run."""
        if isinstance(template, TemplateWithDaemons):
            return list(template.daemons)
        node = template.named("")  # a Node object from the template; it has no name yet
        pods = []
        for key, (_, constraints, template_pod) in self._daemon_sets.items():
            should_run, _should_keep_running = constraints.fits(node)
            if should_run:
                pods.append(self._real_pods.get(key, template_pod))
        return pods + list(map(self._static_pod, template.static_pods))

    def free_resources_on(self, template: NodeTemplate) -> dict[str, int]:
        """Return the resources that a new node has left after its DaemonSet Pods and static Pods."""
        pod_requests = [{**pod.facts.requests.real, "pods": 1} for pod in self.on(template)]
        allocatable = node_amounts(template.node["status"]["allocatable"])
        return {name: amount - sum(requests.get(name, 0) for requests in pod_requests) for name, amount in allocatable.items()}

    def _static_pod(self, manifest: Object) -> Pod:
        if id(manifest) not in self._static_pods:
            metadata = {**manifest["metadata"], "labels": dict(labels_of(manifest)), "annotations": {MIRROR: ""}}
            self._static_pods[id(manifest)] = (manifest, self._make_pod({"metadata": metadata, "spec": manifest["spec"]}))
        return self._static_pods[id(manifest)][1]


def _with_requests(container: Object) -> Object:
    """Default a container's requests to its limits. The API server does this for Pods, but not for Pod templates."""
    resources = container.get("resources") or {}
    return {**container, "resources": {**resources, "requests": {**(resources.get("limits") or {}), **(resources.get("requests") or {})}}}
