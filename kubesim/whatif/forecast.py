"""Predict where Pods would be placed, using only the scheduling engine, without controllers or kubelets.

``whatif.plan`` uses a ``Forecast`` to try out many possible changes to a cluster's nodes. That is much cheaper than simulating the whole
cluster, and each change can be undone. A *trial* is a block of tentative changes to the engine, which are undone unless they are kept.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from kubesim.api.device_claims import claim_names, without_consumer
from kubesim.api.meta import is_controlled_by, name_of, namespace_of, uid_of, with_field, with_metadata, without_field
from kubesim.api.node_template import NodeTemplate
from kubesim.cluster.cluster import Cluster
from kubesim.observe.waits.pods import without_preemption
from kubesim.scheduler import PodInfo, SchedulingEngine, Trial, as_pending
from kubesim.scheduler.pending import PendingCause, PodSources
from kubesim.scheduler.state import DEVICES, is_reserved_for
from kubesim.types import Object
from kubesim.whatif.pods import is_movable

CLAIMS = "persistentvolumeclaims"
DEVICE_CLAIMS = "resourceclaims"
UnplacedPods = list[tuple[Object, str]]  # Pods that fit nowhere, with the scheduler's message


class Forecast:
    """A copy of a cluster's scheduling engine. It ignores preemption, admission, quotas and PodDisruptionBudgets.

    Without ``copies_engine`` it uses the cluster's own engine, so every change must be inside a ``trial``.
    """

    def __init__(self, cluster: Cluster, copies_engine: bool = True) -> None:
        engine = cluster.parts.scheduler.engine
        self._engine = _planning_copy(engine) if copies_engine else engine

    @contextmanager
    def _change(self) -> Iterator[Trial]:
        """Make a lasting change.

        It runs as a trial that is kept, because only inside a trial does a moved Pod release the claims that it has reserved. Since it is
        kept, it need not save the *selection state*: the engine's random number generator, and the node at which its next search starts.
        """
        with Trial(self._engine, restores_selection_state=False) as trial:
            yield trial
            trial.keep()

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
        """Return the Pods on a node, as the scheduler's records with their parsed specs."""
        return list(self._engine.pods_at(self._engine.row_of(node)).values())

    def movable(self, node: str) -> list[Object]:
        """Return the Pods that a drain of a node evicts."""
        return [pod for pod in self._engine.pods(node) if is_movable(pod)]

    def cordon(self, name: str, is_cordoned: bool = True) -> None:
        """Cordon or uncordon a node."""
        with self._change() as trial:
            trial.cordon(name, is_cordoned)

    def add_node(self, template: NodeTemplate, name: str, daemons: Iterable[Object]) -> None:
        """Add a new node with copies of its DaemonSet Pods, ``daemons``."""
        node = template.named(name)
        self._engine.add_node(node)
        self._engine._kubesim_assume_idle(node)
        for resource, obj in template.companion_objects(node):  # such as the node's CSINode
            self._engine.set_object(resource.partition(".")[0], obj)  # the engine names resources without their API group
        for pod in daemons:  # the same Pods are copied to many nodes, so each copy needs a uid of its own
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
        with self._change() as trial:
            trial.add_pod(pod, node)

    def remove_pod(self, pod: Object) -> None:
        """Take a Pod off its node. The claims of its ephemeral volumes become unbound, and it releases its devices."""
        with self._change():
            self._engine.remove_pod(pod)
        prefix = f"{namespace_of(pod)}/"
        for volume in pod["spec"].get("volumes", ()):
            if "ephemeral" in volume and (claim := self._engine.get_object(CLAIMS, f"{prefix}{name_of(pod)}-{volume['name']}")):
                self._engine.set_object(CLAIMS, _unbound(claim))
        for name in claim_names(pod):
            claim = self._engine.get_object(DEVICE_CLAIMS, prefix + name)
            if claim and (is_reserved_for(claim, uid_of(pod)) or is_controlled_by(claim, pod)):
                self._engine.set_object(DEVICE_CLAIMS, without_consumer(claim, uid_of(pod)))

    def place(self, pods: Iterable[Object], stop_at_first_failure: bool = False) -> UnplacedPods:
        """Schedule Pods in order, and return those that fit nowhere, each with the scheduler's message."""
        unplaced = []
        with self._change():
            for pod in pods:
                outcome = self._engine.schedule(_alone_and_pending(pod))
                if outcome.node_name:
                    continue
                message = without_preemption(outcome.message)
                unplaced.append((pod, message or f"the scheduler {pod['spec'].get('schedulerName')} is not simulated"))
                if stop_at_first_failure:
                    break
        return unplaced

    def fits(self, pod: Object, node: str) -> bool:
        """Return whether a Pod that is on no node passes the filters of this one."""
        return self._engine.filters.fits(self._engine.parse(_alone_and_pending(pod)), node)

    def pending_causes(self, pod: Object, sources: PodSources) -> list[PendingCause]:
        """Return why a Pod fits no node. The list is empty if it fits one, or if the scheduler cannot read it."""
        try:
            parsed = self._engine.parse(_alone_and_pending(pod))
        except ValueError:
            return []
        return self._engine.filters.pending_causes(parsed, sources)

    def move(self, moves: Sequence[tuple[Object, str]]) -> bool:
        """Take Pods off their nodes, and put each on the node beside it. Stop and return False at the first that does not fit."""
        with self._change() as trial:
            for pod, _ in moves:
                self._engine.remove_pod(pod)
            for pod, node in moves:
                if not self.fits(pod, node):
                    return False
                if not self._engine.parse(pod).facts.features & DEVICES:
                    trial.add_pod(pod, node)
                elif not self._engine.schedule(_alone_and_pending(pod), node_name=node).node_name:  # Reserve takes the devices
                    return False
        return True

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
        """Return another replica of a Pod, with the given name, and without ephemeral volumes.

        The replica of a StatefulSet's Pod gets PersistentVolumeClaims of its own, which are added to the engine.
        """
        namespace = namespace_of(pod)
        volumes = []
        for volume in pod["spec"].get("volumes", ()):
            claim_name = volume.get("persistentVolumeClaim", {}).get("claimName", "")
            claim = self._engine.get_object(CLAIMS, f"{namespace}/{claim_name}")
            if claim is not None and claim_name == f"{volume['name']}-{name_of(pod)}":  # a StatefulSet names its claims "VOLUME-POD"
                new_name = f"{volume['name']}-{name}"
                volume = {"name": volume["name"], "persistentVolumeClaim": {"claimName": new_name}}
                if self._engine.get_object(CLAIMS, f"{namespace}/{new_name}") is None:
                    self._engine.set_object(CLAIMS, _renamed(_unbound(claim), new_name))
            if "ephemeral" not in volume:
                volumes.append(volume)
        return self._with_own_devices({**_renamed(pod, name), "spec": {**pod["spec"], "volumes": volumes}}, pod)

    def _with_own_devices(self, replica: Object, pod: Object) -> Object:
        """Give a replica copies of the ResourceClaims that were made for its Pod from templates."""
        statuses = []
        for entry in pod["status"].get("resourceClaimStatuses", ()):
            if claim := self._engine.get_object(DEVICE_CLAIMS, f"{namespace_of(pod)}/{entry.get('resourceClaimName')}"):
                entry = {**entry, "resourceClaimName": f"{name_of(replica)}/{entry['name']}"}
                claim = with_metadata(_renamed(_unbound(claim), entry["resourceClaimName"]), ownerReferences=[{"uid": uid_of(replica)}])
                self._engine.set_object(DEVICE_CLAIMS, claim)
            statuses.append(entry)
        return {**replica, "status": {"resourceClaimStatuses": statuses} if statuses else {}}


def _alone_and_pending(pod: Object) -> Object:
    """Return a Pod without its node, its gang and its nomination, so that it can be scheduled afresh and on its own."""
    return without_field(without_field(as_pending(pod), ("spec", "schedulingGroup")), ("status", "nominatedNodeName"))


def _unbound(claim: Object) -> Object:
    spec = without_field(claim["spec"], ("volumeName",))
    return with_metadata(claim, annotations={}) | {"spec": spec, "status": {}}


def _renamed(obj: Object, name: str) -> Object:
    return with_metadata(obj, name=name, uid=f"{namespace_of(obj)}/{name}")


def _planning_copy(engine: SchedulingEngine) -> SchedulingEngine:
    """Return a copy in which no unbound Pod holds room, and a Pod that a kept trial has placed releases its claims when it leaves."""
    other = engine.copy()
    for uid in list(other.nominator):
        other.nominator.remove(uid)
    for waiting in other.waiting:
        other.remove_pod(waiting.info.obj)
    other.recorder.remembers_reservations = True
    return other
