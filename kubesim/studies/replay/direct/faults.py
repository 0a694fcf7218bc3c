"""Node faults in a direct replay. The injector and the kinds of faults are those of a cluster; only their target differs."""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from kubesim._core.replay.attempts import Attempt
from kubesim._core.replay.kubelets import DirectKubelets
from kubesim._core.replay.store import DirectPodStore
from kubesim.api.conditions import is_true
from kubesim.api.meta import name_of
from kubesim.api.problems import Problem
from kubesim.client.link import LAZY_RENEWAL_ANNOTATION
from kubesim.cluster.config import ClusterConfig
from kubesim.controllers.node_lifecycle import LEASE_NAMESPACE
from kubesim.faults.contract import Eviction, Target
from kubesim.faults.effects import ActiveEffects
from kubesim.faults.injector import Injector
from kubesim.faults.node_states import NodeStates
from kubesim.kernel.time import format_duration, format_micro_time, format_time
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.registration import with_ready_conditions
from kubesim.results.attempts import State
from kubesim.studies.replay.direct.controllers import DirectControllers
from kubesim.studies.replay.direct.node_api import NodeApi
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.kubelet.kubelets import Kubelets

KUBELET = KubeletConfig()
RENEWING = {LAZY_RENEWAL_ANNOTATION: format_duration(KUBELET.lease_renew_ns)}  # the annotations of the Lease of a node with power


class DirectAgent:
    """What a node's kubelet does when it loses and regains power. It has the members of ``NodeAgent`` that these faults use."""

    def __init__(self, name: str, api: NodeApi, kubelets: DirectKubelets, boot_ns: int) -> None:
        self.name, self._api, self._kubelets, self._boot_ns = name, api, kubelets, boot_ns
        self.alive = True

    @property
    def node(self) -> Object:
        """The Node object."""
        return self._api.nodes.stored[self.name]

    def fail(self) -> None:
        """Power off."""
        if self.alive:
            self.alive = False
            now_ns = self._api.kernel.now_ns
            self._write_lease({}, renew_ns=now_ns - (now_ns - self._boot_ns) % KUBELET.lease_renew_ns)
            self._kubelets.power_off(self.name)

    shut_down = fail  # direct mode has no shutdown grace period

    def await_apiserver(self, function: Callable[[], None]) -> None:
        """Call ``function`` now, because direct mode has no outage of the apiserver."""
        function()

    def restore(self) -> None:
        """Power on a node that is off."""
        kernel = self._api.kernel
        self.alive, self._boot_ns = True, kernel.now_ns
        if not is_true(self.node, "Ready"):  # a kubelet that finds its Node marked looks again, and a cluster is not idle before that
            kernel.after(KUBELET.node_status_period_ns, lambda: None)
        self._api.nodes.write({**self.node, "status": with_ready_conditions(self.node["status"], kernel.now_ns)})
        self._write_lease(RENEWING, renew_ns=kernel.now_ns)
        self._kubelets.power_on(self.name)

    def reconnect(self) -> None:
        """Do nothing, because no fault of direct mode disconnects a node."""

    def _write_lease(self, annotations: Object, renew_ns: int) -> None:
        self._api.leases.write({**_lease(self.name, annotations), "spec": {"renewTime": format_micro_time(renew_ns)}})


def _lease(name: str, annotations: Object) -> Object:
    return {"metadata": {"namespace": LEASE_NAMESPACE, "name": name, "annotations": annotations}}


class DirectAgents:
    """The members of ``Kubelets`` that node faults use. No node joins, since faults with an autoscaler need a cluster."""

    def __init__(self, agents: Sequence[DirectAgent]) -> None:
        self.nodes = {agent.name: agent for agent in agents}
        self.on_added: list[Callable[[DirectAgent], object]] = []


class DirectTarget:
    """The part of ``faults.contract.Target`` that the kinds in ``modes.DIRECT_FAULTS`` use.

    Args:
        config: The replay's configuration.
        pods: Builds the Pods of the trace.
        store: Has their attempts.
        kubelets: Runs them.
        nodes: The Nodes as their kubelets have registered them.
    """

    def __init__(
        self, config: ClusterConfig, pods: TracePods, store: DirectPodStore, kubelets: DirectKubelets, nodes: Sequence[Object]
    ) -> None:
        boot_ns, latency_ns = config.start_ns, config.watch_latency_ns
        self.kernel, self._pods, self._store = store.steps.kernel, pods, store
        created = format_time(boot_ns)
        stored = [{**node, "metadata": {**node["metadata"], "creationTimestamp": created}} for node in nodes]
        self.node_api = NodeApi(self.kernel, store.watch, latency_ns, stored, (_lease(name_of(node), RENEWING) for node in nodes))
        DirectControllers(self.node_api, store, kubelets)  # they register themselves
        self.kubelets = DirectAgents([DirectAgent(name_of(node), self.node_api, kubelets, boot_ns) for node in nodes])
        self.effects = ActiveEffects()
        self.nodes = NodeStates(cast("Kubelets", self.kubelets), self.effects)
        self.faults = Injector(cast(Target, self))
        self.warnings: list[Problem] = []

    def warn(self, problem: Problem) -> None:
        """Add a warning, unless it is already there."""
        if problem not in self.warnings:
            self.warnings.append(problem)

    def provider(self) -> None:
        """Return None, because there is no autoscaler."""

    def node_names(self) -> Collection[str]:
        """The names of the nodes."""
        return self.kubelets.nodes.keys()

    def set_unschedulable(self, name: str, is_unschedulable: bool) -> bool:
        """Cordon or uncordon a node, and return whether that has changed it."""
        node = self.node_api.nodes.stored[name]
        if bool(node["spec"].get("unschedulable")) == is_unschedulable:
            return False
        self.node_api.nodes.write({**node, "spec": {**node["spec"], "unschedulable": is_unschedulable}})
        return True

    def evictions(self, node_name: str) -> list[Eviction]:
        """Return a function for each Pod of a node, in the apiserver's order, that evicts it."""
        attempts = sorted(self._store.log.on_node(node_name), key=lambda each: f"{each.info.namespace}/{self._pods.name(each.pod)}")
        return [partial(self._evict, attempt) for attempt in attempts]

    def _evict(self, attempt: Attempt) -> bool:
        self._store.end(attempt, State.EVICTED)
        return True
