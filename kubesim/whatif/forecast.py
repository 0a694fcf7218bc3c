"""Predict where the scheduler would put Pods, with its engine alone. That costs a small part of a simulation, and can be undone."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial

from kubesim.api.meta import name_of, namespace_of, uid_of, with_field
from kubesim.api.node_template import NodeTemplate
from kubesim.api.resizes import held_spec
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import stays_with_node
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.state.objects import RESOURCES, key_of
from kubesim.scheduler.state.pod_facts import PodInfo, is_terminal
from kubesim.types import Object
from kubesim.whatif.pods import is_active, node_of, without_preemption

CLAIMS, DEVICE_CLAIMS = "persistentvolumeclaims", "resourceclaims"
Stuck = list[tuple[Object, str]]  # Pods that fit nowhere, with the scheduler's message


class Forecast:
    """The nodes and Pods of a cluster. No Pod is preempted, and admission, quotas and budgets are left to a simulation."""

    def __init__(self, cluster: Cluster) -> None:
        live, config = cluster.parts.scheduler.engine, cluster.config
        engine = SchedulingEngine(live.config, plugins=config.scheduler_plugins, door=config.scheduler_door, copies_input=False)
        self._engine = engine
        for resource in RESOURCES:
            for obj in live.objects.all(resource):
                engine.set_object(resource, obj)
        self.nodes: dict[str, Object] = {}
        self.pods: dict[str, dict[str, PodInfo]] = {}  # by node and uid
        self._undo: list[Callable[[], object]] = []
        for node in cluster.objects("nodes"):
            self._set_node(name_of(node), node)
        for pod in cluster.objects("pods"):
            if node_of(pod) in self.nodes and not is_terminal(pod):
                self._put(PodInfo(pod, engine.memo.facts(held_spec(pod))), node_of(pod))

    @contextmanager
    def trial(self) -> Iterator[None]:
        """Undo everything at the end."""
        mark = len(self._undo)
        try:
            yield
        finally:
            self._roll_back(mark)

    def _roll_back(self, mark: int) -> None:
        while len(self._undo) > mark:
            self._undo.pop()()

    def movable(self, node: str) -> list[Object]:
        """The Pods that a drain of a node evicts."""
        return [info.obj for info in self.pods[node].values() if is_active(info.obj) and not stays_with_node(info.obj)]

    def cordon(self, name: str, is_cordoned: bool = True) -> None:
        """Close a node to new Pods, or open it."""
        node = self.nodes[name]
        self._undo.append(partial(self._set_node, name, node))
        self._set_node(name, with_field(node, ("spec", "unschedulable"), is_cordoned))

    def add_node(self, template: NodeTemplate, name: str, daemons: Iterable[Object]) -> None:
        """Add a fresh node with copies of the Pods that every such node runs."""
        node = template.named(name)
        self._undo.append(partial(self._set_node, name, None))
        self._set_node(name, node)
        for resource, obj in template.companions(node):
            self._set_object(resource.partition(".")[0], obj)
        for pod in daemons:
            self.add_pod({**pod, "metadata": {**pod["metadata"], "uid": f"{name}/{uid_of(pod)}"}}, name)

    def remove_nodes(self, names: Iterable[str]) -> list[Object]:
        """Delete nodes; return the Pods that need another."""
        homeless = []
        for name in names:
            homeless += self.movable(name)
            for info in list(self.pods[name].values()):
                self.lift(info.obj, name)
            self._undo.append(partial(self._set_node, name, self.nodes[name]))
            self._set_node(name, None)
        return homeless

    def add_pod(self, pod: Object, node: str) -> None:
        """Count a Pod on a node, whether or not it fits."""
        self._put(self._engine.memo.info(pod), node)
        self._undo.append(partial(self._take, uid_of(pod), node))

    def lift(self, pod: Object, node: str) -> None:
        """Take a Pod off its node. The claims that were made for it go back to their first state."""
        self._undo.append(partial(self._put, self._take(uid_of(pod), node), node))
        for resource, claim in self._own_claims(pod):
            self._set_object(resource, _unbound(claim))

    def place(self, pods: Iterable[Object], stops: bool = False) -> Stuck:
        """Schedule Pods in order; return those that fit nowhere, or with ``stops`` the first."""
        stuck = []
        for pod in pods:
            decision = self._engine.schedule(_pending(pod))
            if decision.node_name:
                self.pods[decision.node_name][uid_of(pod)] = decision.pod
                self._undo.append(partial(self._take, uid_of(pod), decision.node_name))
                continue
            message = without_preemption(decision.message)
            stuck.append((pod, message or f"the scheduler {pod['spec'].get('schedulerName')} is not simulated"))
            if stops:
                break
        return stuck

    def drain(self, name: str) -> Stuck:
        """Cordon a node and move its Pods. If one fits nowhere, return it and change nothing."""
        mark, pods = len(self._undo), self.movable(name)
        self.cordon(name)
        for pod in pods:
            self.lift(pod, name)
        if stuck := self.place(pods, stops=True):
            self._roll_back(mark)
        return stuck

    def sibling(self, pod: Object, name: str) -> Object:
        """The Pod of a StatefulSet that will follow this one, with claims of its own."""
        volumes = []
        for volume in pod["spec"].get("volumes", ()):
            own = volume.get("persistentVolumeClaim", {}).get("claimName", "")
            claim = self._engine.objects.get(CLAIMS, f"{namespace_of(pod)}/{own}")
            if claim is not None and own == f"{volume['name']}-{name_of(pod)}":
                volume = {"name": volume["name"], "persistentVolumeClaim": {"claimName": f"{volume['name']}-{name}"}}
                if self._engine.objects.get(CLAIMS, f"{namespace_of(pod)}/{volume['name']}-{name}") is None:
                    self._set_object(CLAIMS, _renamed(_unbound(claim), f"{volume['name']}-{name}"))
            volumes += [] if "ephemeral" in volume else [volume]
        spec = {key: value for key, value in pod["spec"].items() if key != "resourceClaims"}
        return {**_renamed(pod, name), "spec": {**spec, "volumes": volumes}, "status": {}}

    def _own_claims(self, pod: Object) -> Iterator[tuple[str, Object]]:
        names = [(CLAIMS, f"{name_of(pod)}-{each['name']}") for each in pod["spec"].get("volumes", ()) if "ephemeral" in each]
        names += [(DEVICE_CLAIMS, each.get("resourceClaimName")) for each in pod["status"].get("resourceClaimStatuses", ())]
        for resource, name in names:
            if claim := self._engine.objects.get(resource, f"{namespace_of(pod)}/{name}"):
                yield resource, claim

    def _set_object(self, resource: str, obj: Object) -> None:
        objects = self._engine.objects
        old = objects.get(resource, key_of(resource, obj))
        self._undo.append(partial(objects.remove, resource, obj) if old is None else partial(objects.set, resource, old))
        objects.set(resource, obj)

    def _set_node(self, name: str, node: Object | None) -> None:
        if node is None:
            self._engine.remove_node(name)
            del self.nodes[name], self.pods[name]
        else:
            self._engine.add_node(node)
            self.nodes[name] = node
            self.pods.setdefault(name, {})

    def _put(self, like: PodInfo, node: str) -> None:
        info = self.pods[node][like.uid] = PodInfo(like.obj, like.facts)
        info.node_name = node
        self._engine.cache.add(info)
        if "nodeName" not in info.obj["spec"] and (framework := self._engine.frameworks.get(info.facts.scheduler_name)):
            framework.run_reserve(info, info.row)

    def _take(self, uid: str, node: str) -> PodInfo:
        info = self.pods[node].pop(uid)
        if "nodeName" not in info.obj["spec"] and (framework := self._engine.frameworks.get(info.facts.scheduler_name)):
            framework.run_unreserve(info, info.row)
        self._engine.cache.remove(uid)
        return info


def _pending(pod: Object) -> Object:
    spec = {key: value for key, value in pod["spec"].items() if key not in ("nodeName", "schedulingGroup")}
    return {**pod, "spec": spec, "status": {"resourceClaimStatuses": pod["status"].get("resourceClaimStatuses", ())}}


def _unbound(claim: Object) -> Object:
    spec = {key: value for key, value in claim["spec"].items() if key != "volumeName"}
    return {**claim, "metadata": {**claim["metadata"], "annotations": {}}, "spec": spec, "status": {}}


def _renamed(obj: Object, name: str) -> Object:
    return {**obj, "metadata": {**obj["metadata"], "name": name, "uid": f"{namespace_of(obj)}/{name}"}}
