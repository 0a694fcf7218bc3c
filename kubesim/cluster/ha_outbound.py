"""The client with which one apiserver of a highly available control plane calls webhooks and aggregated APIs."""

from collections.abc import Callable

from kubesim.apiserver.outbound import DEADLINE, Done, FunctionWebhooks, OutboundClient, OutboundRequest, Reply
from kubesim.cluster.api_client import HAClient
from kubesim.kernel.network import Network

# By the network address of a user's program: returns whether that program serves a call.
WebhookServers = dict[str, Callable[[OutboundRequest], bool]]


class HostOutboundClient:
    """The ``OutboundClient`` of the apiserver at the address ``host``.

    All apiservers pass their calls to ``shared.outbound_client``, so a program that puts itself there gets the calls of each.
    """

    def __init__(self, shared: HAClient, network: Network, host: str, servers: WebhookServers) -> None:
        self._shared = shared
        self._network = network
        self._host = host
        self._servers = servers

    @property
    def _next_client(self) -> OutboundClient:
        return self._shared.outbound_client

    @property
    def functions(self) -> FunctionWebhooks:
        """The registered Python functions."""
        return self._next_client.functions

    def knows(self, question: OutboundRequest) -> bool:
        """Return whether a registered Python function serves a call."""
        return self._next_client.knows(question)

    def ask(self, question: OutboundRequest) -> Reply | None:
        """Send a call and return its reply, or None if the caller must use ``ask_later``."""
        return None if self._is_cut_off(question) else self._next_client.ask(question)

    def ask_later(self, question: OutboundRequest, done: Done) -> None:
        """Send a call, and pass its reply to ``done``. A call to a program behind a partition times out."""
        if self._is_cut_off(question):
            self._network.kernel.after(question.timeout_ns, done, Reply(failure=DEADLINE))
        else:
            self._next_client.ask_later(question, done)

    def _is_cut_off(self, question: OutboundRequest) -> bool:
        return any(not self._network.connects(self._host, address) and serves(question) for address, serves in self._servers.items())
