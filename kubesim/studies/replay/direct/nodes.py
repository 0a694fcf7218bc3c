"""The nodes of a *direct replay*, which runs a trace of jobs without an apiserver, when faults or an autoscaler change them.

``DirectNodes`` adds and removes nodes, and starts the controllers that react to their failures. Each node has a ``DirectAgent``, which
writes the Node and its Lease as a kubelet would.

A Lease is not written at each renewal. While the node has power, its annotation ``LAZY_RENEWAL_ANNOTATION`` tells the node lifecycle
controller to regard it as renewed. At a power failure, the annotation is replaced by the time of the last renewal.
"""

from collections.abc import Callable, Sequence

from kubesim._core.replay.kubelets import DirectKubelets
from kubesim._core.replay.node_api import NodeApi
from kubesim._core.replay.store import DirectPodStore
from kubesim.api.conditions import is_true
from kubesim.api.meta import name_of, with_metadata
from kubesim.apiserver.admission.taint_nodes_by_condition import NOT_READY
from kubesim.client.link import LAZY_RENEWAL_ANNOTATION
from kubesim.cluster.config import ClusterConfig
from kubesim.controllers.node_lifecycle import LEASE_NAMESPACE
from kubesim.kernel.time import format_duration, format_micro_time, format_time
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.interfaces.cni import NODE_COUNT_MAX
from kubesim.kubelet.node_conditions import with_ready_conditions
from kubesim.kubelet.registration import complete_node
from kubesim.studies.replay.direct.controllers import DirectControllers
from kubesim.types import Object

KUBELET = KubeletConfig()
RENEWING = {LAZY_RENEWAL_ANNOTATION: format_duration(KUBELET.lease_renew_ns)}  # the annotations of the Lease of a node with power


class DirectAgent:
    """What a node's kubelet does when it loses and regains power. It has the members of ``NodeAgent`` that these faults use."""

    def __init__(self, name: str, api: NodeApi, kubelets: DirectKubelets, boot_ns: int) -> None:
        self.name = name
        self._api = api
        self._kubelets = kubelets
        self._boot_ns = boot_ns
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
            since_renewal_ns = (now_ns - self._boot_ns) % KUBELET.lease_renew_ns
            self._write_lease({}, renew_ns=now_ns - since_renewal_ns)
            self._kubelets.power_off(self.name)

    shut_down = fail  # direct mode has no shutdown grace period

    def await_apiserver(self, function: Callable[[], None]) -> None:
        """Call ``function`` now, because direct mode has no outage of the apiserver."""
        function()

    def restore(self) -> None:
        """Power on a node that is off."""
        kernel = self._api.kernel
        self.alive = True
        self._boot_ns = kernel.now_ns
        node = self.node
        if not is_true(node, "Ready"):
            # In a cluster, a kubelet that finds its Node NotReady checks it again later. This empty event makes the run last as long.
            kernel.after(KUBELET.node_status_period_ns, lambda: None)
        self._api.nodes.write(self.name, {**node, "status": with_ready_conditions(node["status"], kernel.now_ns)})
        self._write_lease(RENEWING, renew_ns=kernel.now_ns)
        self._kubelets.power_on(self.name)

    def reconnect(self) -> None:
        """Do nothing, because no fault of direct mode disconnects a node."""

    def _write_lease(self, annotations: Object, renew_ns: int) -> None:
        lease = _lease(self.name, annotations)
        lease["spec"] = {"renewTime": format_micro_time(renew_ns)}
        self._api.leases.write(_lease_key(self.name), lease)


def _lease_key(name: str) -> str:
    return f"{LEASE_NAMESPACE}/{name}"


def _lease(name: str, annotations: Object) -> Object:
    return {"metadata": {"namespace": LEASE_NAMESPACE, "name": name, "annotations": annotations}}


class DirectNodes:
    """Adds and removes nodes. It has the members of ``Kubelets`` that node faults use.

    The argument ``nodes`` has the first Nodes, as their kubelets have registered them. Others read and change Nodes through ``api``.
    """

    def __init__(self, config: ClusterConfig, store: DirectPodStore, kubelets: DirectKubelets, nodes: Sequence[Object]) -> None:
        self._log = store.log
        self._kubelets = kubelets
        created = format_time(config.start_ns)
        stored = {name_of(node): with_metadata(node, creationTimestamp=created, resourceVersion="0") for node in nodes}
        first_lease = with_metadata(_lease("", RENEWING), resourceVersion="0")  # all share it, since only a change needs the name
        leases = dict.fromkeys(map(_lease_key, stored), first_lease)
        self.api = NodeApi(store.steps.kernel, store.watch, config.watch_latency_ns, stored, leases)
        DirectControllers(self.api, store, kubelets)  # they register themselves
        self.nodes = {name: DirectAgent(name, self.api, kubelets, config.start_ns) for name in stored}
        self.on_added: list[Callable[[DirectAgent], object]] = []

    def add(self, node: Object) -> None:
        """Register a node. As in a cluster, it starts with the not-ready taint, which the node lifecycle controller removes."""
        name = name_of(node)
        now_ns = self.api.kernel.now_ns
        # A node's serial number determines its address and its Pod CIDR. The numbers start again when the CIDRs are used up.
        node = complete_node(node, self._log.add_node(name) % NODE_COUNT_MAX, KUBELET.node_capacity, KUBELET.version, now_ns)
        spec = {**node["spec"], "taints": [*node["spec"].get("taints", ()), NOT_READY]}
        self.api.nodes.write(name, {**with_metadata(node, creationTimestamp=format_time(now_ns)), "spec": spec})
        self.api.leases.write(_lease_key(name), _lease(name, RENEWING))
        agent = self.nodes[name] = DirectAgent(name, self.api, self._kubelets, now_ns)
        for listener in list(self.on_added):
            listener(agent)

    def remove(self, name: str) -> None:
        """Power a node off, and delete its Node. Its Pods stay."""
        self.nodes.pop(name).fail()
        self.api.nodes.delete(name)
        self.api.leases.delete(_lease_key(name))
