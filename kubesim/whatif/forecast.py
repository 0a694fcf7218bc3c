"""Predict where Pods would be placed, using only the scheduling engine, without controllers or kubelets.

``whatif.plan`` uses a ``Forecast`` to try out many possible changes to a cluster's nodes. That is much cheaper than simulating the whole
cluster, and each attempt can be undone. A *trial* is a block of tentative changes to the engine, which are undone unless they are kept.
"""

from collections.abc import Iterable, Iterator

from kubesim.api.meta import name_of, namespace_of, uid_of, with_field
from kubesim.api.node_template import NodeTemplate
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import is_daemon_or_mirror
from kubesim.scheduler import PodInfo, Trial
from kubesim.types import Object
from kubesim.whatif.pods import is_active, without_preemption

CLAIMS, DEVICE_CLAIMS = "persistentvolumeclaims", "resourceclaims"
UnplacedPods = list[tuple[Object, str]]  # Pods that fit nowhere, with the scheduler's message


class Forecast:
    """A copy of a cluster's scheduling engine. It ignores preemption, admission, quotas and PodDisruptionBudgets."""

    def __init__(self, cluster: Cluster) -> None:
        engine = self._engine = cluster.parts.scheduler.engine.copy()
        # Free the capacity that unbound Pods have reserved: those that are nominated for a node, and those that wait at Permit.
        for uid in list(engine.nominator):
            engine.nominator.remove(uid)
        for waiting in engine.waiting:
            engine.remove_pod(waiting.info.obj)
        # Open a trial and never close it. Outside a trial, a Pod that is moved a second time would not release the claims it has reserved.
        engine.trial().__enter__()

    def trial(self) -> Trial:
        """Return a context manager that undoes everything at its end."""
        return self._engine.trial()

    @property
    def nodes(self) -> dict[str, Object]:
        """The nodes by name; O(nodes)."""
        return {name_of(node): node for node in self._engine.nodes()}

    def node(self, name: str) -> Object:
        """Return one node."""
        return self._engine.node(name)

    def pods(self, node: str) -> list[PodInfo]:
        """Return the Pods on a node."""
        table = self._engine.table
        return list(table.pods[table.find(node)].values())

    def movable(self, node: str) -> list[Object]:
        """Return the Pods that a drain of a node evicts."""
        return [pod for pod in self._engine.pods(node) if is_active(pod) and not is_daemon_or_mirror(pod)]

    def cordon(self, name: str, is_cordoned: bool = True) -> None:
        """Cordon or uncordon a node."""
        self._engine.open_trials[-1].cordon(name, is_cordoned)

    def add_node(self, template: NodeTemplate, name: str, daemons: Iterable[Object]) -> None:
        """Add a new node with copies of its DaemonSet Pods, ``daemons``."""
        node = template.named(name)
        self._engine.add_node(node)
        for resource, obj in template.companion_objects(node):  # such as the node's CSINode
            self._engine.set_object(resource.partition(".")[0], obj)
        for pod in daemons:
            self.add_pod(with_field(pod, ("metadata", "uid"), f"{name}/{uid_of(pod)}"), name)

    def remove_nodes(self, names: Iterable[str]) -> list[Object]:
        """Delete nodes; return the Pods that have to be rescheduled."""
        displaced = []
        for name in names:
            displaced += self.movable(name)
            for pod in self._engine.pods(name):
                self.remove_pod(pod)
            self._engine.remove_node(name)
        return displaced

    def add_pod(self, pod: Object, node: str) -> None:
        """Count a Pod on a node, whether or not it fits."""
        self._engine.open_trials[-1].add_pod(pod, node)

    def remove_pod(self, pod: Object) -> None:
        """Take a Pod off its node. The claims that were generated for it become unbound."""
        self._engine.remove_pod(pod)
        for resource, claim in self._generated_claims(pod):
            self._engine.set_object(resource, _unbound(claim))

    def place(self, pods: Iterable[Object], stop_at_first_failure: bool = False) -> UnplacedPods:
        """Schedule Pods in order, and return those that fit nowhere, each with the scheduler's message."""
        unplaced = []
        for pod in pods:
            outcome = self._engine.schedule(_as_pending(pod))
            if outcome.node_name:
                continue
            message = without_preemption(outcome.message)
            unplaced.append((pod, message or f"the scheduler {pod['spec'].get('schedulerName')} is not simulated"))
            if stop_at_first_failure:
                break
        return unplaced

    def drain(self, name: str) -> UnplacedPods:
        """Cordon a node and move its Pods. If one fits nowhere, return it and change nothing."""
        pods = self.movable(name)
        with self.trial() as trial:
            trial.cordon(name)
            for pod in pods:
                self.remove_pod(pod)
            unplaced = self.place(pods, stop_at_first_failure=True)
            if not unplaced:
                trial.keep()
        return unplaced

    def make_replica(self, pod: Object, name: str) -> Object:
        """Return another replica of a StatefulSet's Pod, with the given name. Add its PersistentVolumeClaims to the engine."""
        volumes = []
        for volume in pod["spec"].get("volumes", ()):
            claim_name = volume.get("persistentVolumeClaim", {}).get("claimName", "")
            claim = self._engine.objects.get(CLAIMS, f"{namespace_of(pod)}/{claim_name}")
            if claim is not None and claim_name == f"{volume['name']}-{name_of(pod)}":
                volume = {"name": volume["name"], "persistentVolumeClaim": {"claimName": f"{volume['name']}-{name}"}}
                if self._engine.objects.get(CLAIMS, f"{namespace_of(pod)}/{volume['name']}-{name}") is None:
                    self._engine.set_object(CLAIMS, _renamed(_unbound(claim), f"{volume['name']}-{name}"))
            if "ephemeral" not in volume:
                volumes.append(volume)
        spec = {key: value for key, value in pod["spec"].items() if key != "resourceClaims"}
        return {**_renamed(pod, name), "spec": {**spec, "volumes": volumes}, "status": {}}

    def _generated_claims(self, pod: Object) -> Iterator[tuple[str, Object]]:
        """Yield (resource, claim) for the claims that were created for this Pod: for its ephemeral volumes and its devices."""
        names = [(CLAIMS, f"{name_of(pod)}-{each['name']}") for each in pod["spec"].get("volumes", ()) if "ephemeral" in each]
        names += [(DEVICE_CLAIMS, each.get("resourceClaimName")) for each in pod["status"].get("resourceClaimStatuses", ())]
        for resource, name in names:
            if claim := self._engine.objects.get(resource, f"{namespace_of(pod)}/{name}"):
                yield resource, claim


def _as_pending(pod: Object) -> Object:
    spec = {key: value for key, value in pod["spec"].items() if key not in ("nodeName", "schedulingGroup")}
    return {**pod, "spec": spec, "status": {"resourceClaimStatuses": pod["status"].get("resourceClaimStatuses", ())}}


def _unbound(claim: Object) -> Object:
    spec = {key: value for key, value in claim["spec"].items() if key != "volumeName"}
    return {**claim, "metadata": {**claim["metadata"], "annotations": {}}, "spec": spec, "status": {}}


def _renamed(obj: Object, name: str) -> Object:
    return {**obj, "metadata": {**obj["metadata"], "name": name, "uid": f"{namespace_of(obj)}/{name}"}}
