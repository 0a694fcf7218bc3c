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
class WithDaemons(NodeTemplate):
    """A node template with an explicit list of DaemonSet and static Pods, in place of those that its labels imply."""

    daemons: Sequence[Pod] = ()


class Daemons:
    """The DaemonSets of a cluster. ``version`` increases whenever the result of ``on`` may have changed.

    A DaemonSet is represented by one of its real Pods once there is one, since admission may have added requests.
    """

    def __init__(self, make_pod: Callable[[Object], Pod]) -> None:
        self._make_pod = make_pod
        self._sets: dict[tuple[str, str], tuple[Object, Template, Pod]] = {}  # (Pod template, node matcher, Pod made from the template)
        self._samples: dict[tuple[str, str], Pod] = {}  # a real Pod of each DaemonSet; both dicts are keyed by (namespace, name)
        self._static: dict[Hashable, tuple[Object, Pod]] = {}  # keyed by id(manifest); the value keeps the manifest alive
        self.version = 0

    def set(self, daemon_set: Object) -> None:
        """Add a DaemonSet, or replace it."""
        key, source = (namespace_of(daemon_set), name_of(daemon_set)), daemon_set["spec"]["template"]
        if key in self._sets and self._sets[key][0] == source:
            return
        owner = {"kind": "DaemonSet", "name": key[1], "controller": True}
        metadata = {"namespace": key[0], "name": key[1], "labels": (source.get("metadata") or {}).get("labels"), "ownerReferences": [owner]}
        spec = {**source["spec"], "containers": list(map(_with_requests, source["spec"]["containers"]))}
        if key in self._sets:
            self._samples.pop(key, None)
        self._sets[key] = (source, Template(daemon_set, ""), self._make_pod({"metadata": metadata, "spec": spec}))
        self.version += 1

    def remove(self, daemon_set: Object) -> None:
        """Forget a DaemonSet."""
        key = (namespace_of(daemon_set), name_of(daemon_set))
        self._sets.pop(key, None)
        self._samples.pop(key, None)
        self.version += 1

    def observe_pod(self, pod: Pod) -> None:
        """Record a real Pod as the representative of its DaemonSet, unless there is one already."""
        key = (pod.info.namespace, pod.owner[1])
        if key not in self._samples:
            self._samples[key] = pod
            if key in self._sets:
                _, _, template_pod = self._sets[key]
                if template_pod.facts.requests.real != pod.facts.requests.real:
                    self.version += 1

    def on(self, template: NodeTemplate) -> list[Pod]:
        """Return the DaemonSet Pods and static Pods that a new node of this template would run."""
        if isinstance(template, WithDaemons):
            return list(template.daemons)
        node = template.named("")
        pods = [self._samples.get(key, pod) for key, (_, rules, pod) in self._sets.items() if rules.fits(node)[0]]
        return pods + list(map(self._static_pod, template.static_pods))

    def free_on(self, template: NodeTemplate) -> dict[str, int]:
        """Return the resources that a new node has left after its DaemonSet Pods and static Pods."""
        taken = [{**pod.facts.requests.real, "pods": 1} for pod in self.on(template)]
        allocatable = node_amounts(template.node["status"]["allocatable"])
        return {name: amount - sum(requests.get(name, 0) for requests in taken) for name, amount in allocatable.items()}

    def _static_pod(self, manifest: Object) -> Pod:
        if id(manifest) not in self._static:
            metadata = {**manifest["metadata"], "labels": dict(labels_of(manifest)), "annotations": {MIRROR: ""}}
            self._static[id(manifest)] = (manifest, self._make_pod({"metadata": metadata, "spec": manifest["spec"]}))
        return self._static[id(manifest)][1]


def _with_requests(container: Object) -> Object:
    """Default a container's requests to its limits. The API server does this for Pods, but not for Pod templates."""
    resources = container.get("resources") or {}
    return {**container, "resources": {**resources, "requests": {**(resources.get("limits") or {}), **(resources.get("requests") or {})}}}
