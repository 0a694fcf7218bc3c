"""A base class for intercepting the apiserver's outbound requests, such as webhook calls.

``ApiServer.outside`` is the client that sends them. Interceptors wrap that client and each other, and so form a chain.
"""

from typing import Any

from kubesim.apiserver.outbound import FunctionWebhooks, OutboundClient, OutboundRequest
from kubesim.apiserver.server import ApiServer


class OutboundInterceptor:
    """Installs itself as ``server.outside`` until ``close`` is called.

    A subclass handles some requests itself and passes the rest to ``others``, the client that it replaced. Attributes that it does not
    define are also looked up there.
    """

    def __init__(self, server: ApiServer) -> None:
        self.others: OutboundClient = server.outside
        self._server: Any = server
        self._server.outside = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.others, name)

    @property
    def functions(self) -> FunctionWebhooks:
        """The Python functions that are registered as webhooks."""
        return self.others.functions

    def knows(self, question: OutboundRequest) -> bool:
        """Whether a registered Python function, rather than an HTTP server, handles this outbound request."""
        return self.others.knows(question)

    def close(self) -> None:
        """Remove this interceptor from the chain, wherever it is in it."""
        predecessor, attribute = self._server, "outside"
        while getattr(predecessor, attribute) is not self:
            predecessor, attribute = getattr(predecessor, attribute), "others"
        setattr(predecessor, attribute, self.others)
