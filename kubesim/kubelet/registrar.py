"""Registers a kubelet's Node, tries again if that is refused, and then renews the node's Lease.

Upstream: pkg/kubelet/kubelet_node_status.go (registerWithAPIServer), component-helpers/apimachinery/lease.
"""

from __future__ import annotations  # avoids evaluating annotations for every closure

from functools import partial
from typing import TYPE_CHECKING

from kubesim.api.errors import ApiError
from kubesim.api.patch.merge import apply_merge_patch
from kubesim.api.problems import Problem
from kubesim.apiserver.requests import Request
from kubesim.client.contract import LazyLeaseHandle
from kubesim.kernel.time import SECOND
from kubesim.kubelet.node_status import CONFLICT_RETRIES_MAX
from kubesim.kubelet.registration import lease_of, merge_registration, with_labels_and_taints_of
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.kubelet.node_agent import NodeAgent

REGISTER_RETRY_NS = 7 * SECOND  # the longest wait of upstream's kubelet after a refused registration


class Registrar:
    """Creates the Node of the kubelet ``agent``, or takes over the one that exists.

    Attributes:
        lease: To save time, Lease renewals are not sent one by one. The Lease counts as renewed until this handle is cancelled.
        is_lease_stopped: Whether a fault keeps the Lease from being renewed.
    """

    __slots__ = ("_agent", "_first_node", "_is_repeated", "_retry_timer", "_waits_for_admission", "is_lease_stopped", "lease")

    def __init__(self, agent: NodeAgent) -> None:
        self._agent = agent
        # The Node as the kubelet first sends it, with its labels and Pod CIDR. None once a registration has succeeded.
        self._first_node: Object | None = None
        self._is_repeated = False  # whether the latest registration is not the first
        self._waits_for_admission = False
        self._retry_timer = 0
        self.lease: LazyLeaseHandle | None = None
        self.is_lease_stopped = False

    # Registration

    def register(self, is_stored: bool = False, waits_for_admission: bool = False) -> None:
        """Register for the first time.

        Args:
            is_stored: The Node is known to exist, so no create is sent. A create in flight could bring back a deleted Node.
            waits_for_admission: If a webhook or policy denies a new Node, try again. Otherwise that raises ValueError.
        """
        self._first_node = self._agent.node
        self._waits_for_admission = waits_for_admission
        self._send(self._agent.node, is_stored)

    def register_again(self) -> None:
        """Register after a reboot, a reconnect or a refusal, with the whole desired status."""
        agent = self._agent
        agent.kernel.cancel(self._retry_timer)
        self._is_repeated = True
        stored_images = agent.node["status"].get("images")
        node = {**agent.node, "status": agent.status.renewed()}
        # The kubelet remembers the stored images. Otherwise it would take them for a client's change when it reads the Node.
        agent.node = apply_merge_patch(node, {"status": {"images": stored_images}})
        if self._first_node is not None:  # the informer may have shown a Node without the kubelet's labels and Pod CIDR
            node = {**with_labels_and_taints_of(node, self._first_node), "status": node["status"]}
        self._send(node, is_stored=False)

    def _send(self, node: Object, is_stored: bool) -> None:
        agent = self._agent
        agent.registered_ns = agent.kernel.now_ns
        metadata = {key: node["metadata"][key] for key in ("name", "labels", "annotations") if key in node["metadata"]}
        body = {**node, "metadata": metadata}
        if is_stored:
            self._take_over(body)
        else:
            agent.link.send(Request("create", "nodes", "", agent.name, body, user=agent.user), partial(self._on_created, body))

    def _on_created(self, body: Object, outcome: Object | ApiError) -> None:
        if not isinstance(outcome, ApiError):
            self._first_node = None
            self._agent.status.is_first_stored = True
            self._agent.observe_node(outcome)
            self.start_lease()
        elif outcome.reason == "AlreadyExists":
            self._take_over(body)
        else:
            self._on_refused(outcome)

    def _take_over(self, body: Object, attempt: int = 0) -> None:
        """Read the existing Node, merge ``body`` into it, and update it and its status. Retry after a conflict."""
        agent = self._agent

        def on_read(outcome: Object | ApiError) -> None:
            if self._is_removed(outcome):
                return
            if isinstance(outcome, ApiError):
                self._on_refused(outcome)
                return
            merged = merge_registration(outcome, body)
            agent.link.send(Request("update", "nodes", "", agent.name, merged, user=agent.user), on_updated)

        def on_updated(outcome: Object | ApiError) -> None:
            if self._is_removed(outcome):
                return
            if not isinstance(outcome, ApiError):
                self._first_node = None
                is_known = self._is_repeated and outcome["metadata"]["uid"] == agent.node["metadata"].get("uid")
                agent.observe_node(outcome)
                if is_known:
                    agent.status.register_again()
                else:
                    agent.status.register(body["status"])
                self.start_lease()
            elif outcome.reason == "Conflict" and attempt < CONFLICT_RETRIES_MAX:
                self._take_over(body, attempt + 1)
            else:
                self._on_refused(outcome)

        agent.link.send(Request("get", "nodes", "", agent.name, user=agent.user), on_read)

    def _is_removed(self, outcome: Object | ApiError) -> bool:
        """Whether this kubelet or its Node was removed while a request was in flight."""
        agent = self._agent
        return agent.kubelets.nodes.get(agent.name) is not agent or (isinstance(outcome, ApiError) and outcome.reason == "NotFound")

    def _on_refused(self, error: ApiError) -> None:
        """Try again later, as upstream does.

        Raises:
            ValueError: A new Node is invalid, or a webhook or policy denies it and ``waits_for_admission`` is false.
        """
        agent = self._agent
        if "uid" not in agent.node["metadata"]:  # the Node has never been stored
            is_outage = error.code >= 500 or error.code == 429
            is_denied = " denied " in error.message  # by a webhook or a policy, which may choose any code
            if not (is_outage or (is_denied and self._waits_for_admission)):
                raise ValueError(f"node {agent.name!r} cannot be registered: {error}")
            message = f"its registration is refused, and its kubelet tries again: {error}"
            agent.kubelets.warn_once((agent.name, "registration"), Problem(f"Node {agent.name}", message))
        self._retry_timer = agent.kernel.after(REGISTER_RETRY_NS, self._retry)

    def _retry(self) -> None:
        if self._agent.is_online:  # otherwise it registers when it is back
            self.register_again()

    # The Lease

    def start_lease(self) -> None:
        """Begin to renew the Lease, unless the kubelet does so already, is offline, or a fault has stopped the renewals."""
        agent = self._agent
        if not (agent.alive and agent.connected) or self.is_lease_stopped or self.lease is not None:
            return
        config = agent.kubelets.config
        lease = lease_of(agent.node, config.lease_duration_seconds, agent.kernel.now_ns)
        request = Request("create", "leases.coordination.k8s.io", "kube-node-lease", agent.name, lease)
        if config.lease_duration_seconds > 0:
            request = request.known_valid()
        self.lease = agent.link.start_lazy_lease(request, config.lease_renew_ns)

    def end_lease(self) -> None:
        """Stop renewing the Lease."""
        if self.lease is not None:
            self.lease.cancel()
            self.lease = None
