"""Predict the DaemonSet Pods and static Pods of a node that does not exist yet, so that the autoscalers can reserve their resources."""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from operator import attrgetter

from kubesim.api.meta import generation_of, labels_of, name_of, namespace_of, without_keys
from kubesim.api.node_template import MIRROR, NodeTemplate
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.records import Pod
from kubesim.controllers.daemonset.template import TEMPLATE_GENERATION_LABEL, Template
from kubesim.types import Object


@dataclass(frozen=True)
class TemplateWithDaemons(NodeTemplate):
    """A node template with an explicit list of DaemonSet and static Pods, in place of those that its labels imply."""

    daemons: Sequence[Pod] = ()


class Daemons:
    """The DaemonSets of a cluster. ``version`` increases whenever the result of ``on`` may have changed.

    A DaemonSet is represented by the newest real Pod of its present template once there is one, since admission may have added requests.
    ``make_pod`` parses a Pod object into the autoscaler's ``Pod`` record.
    """

    def __init__(self, make_pod: Callable[[Object], Pod]) -> None:
        self._make_pod = make_pod
        # (namespace, name) of a DaemonSet -> (its Pod template, its parsed node constraints, a Pod made from the template)
        self._daemon_sets: dict[tuple[str, str], tuple[Object, Template, Pod]] = {}
        # (namespace, name) of a DaemonSet -> the newest real Pod of each generation of its template. A Pod may arrive before its template.
        self._real_pods: dict[tuple[str, str], dict[str, Pod]] = {}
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
            _, former, _ = self._daemon_sets[key]
            known = self._real_pods.get(key, {})
            self._real_pods[key] = without_keys(known, former.generation, "") if former.generation else {}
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
        """Record a real Pod of a DaemonSet, unless it has been edited since its creation, as by a resize. The next one would not be."""
        key = (pod.info.namespace, pod.owner[1])  # the owner's name
        generation = pod.info.labels.get(TEMPLATE_GENERATION_LABEL, "")
        by_generation = self._real_pods.setdefault(key, {})
        is_newest = generation not in by_generation or pod.created_ns > by_generation[generation].created_ns
        if not is_newest or generation_of(pod.obj) > 1:
            return
        before = self._representative(key) if key in self._daemon_sets else None
        by_generation[generation] = pod
        # ``facts`` is the parsed spec, and ``requests.real`` has the requests without the defaults that scoring assumes.
        if before is not None and before.facts.requests.real != self._representative(key).facts.requests.real:
            self.version += 1

    def _representative(self, key: tuple[str, str]) -> Pod:
        """Return the Pod that is most like the one that a DaemonSet would create now."""
        _, constraints, template_pod = self._daemon_sets[key]
        by_generation = self._real_pods.get(key, {})
        # In a shortened dump, the DaemonSet or its Pods may lack the generation.
        if not constraints.generation:
            return max(by_generation.values(), key=attrgetter("created_ns"), default=template_pod)
        return by_generation.get(constraints.generation) or by_generation.get("") or template_pod

    def on(self, template: NodeTemplate) -> list[Pod]:
        """Return the DaemonSet Pods and static Pods that a new node of this template would run."""
        if isinstance(template, TemplateWithDaemons):
            return list(template.daemons)
        node = template.named("")  # a Node object from the template; it has no name yet
        pods = []
        for key, (_, constraints, _) in self._daemon_sets.items():
            should_run, _should_keep_running = constraints.fits(node)
            if should_run:
                pods.append(self._representative(key))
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
