"""The apiserver's outbound HTTP calls, to admission webhooks, conversion webhooks and aggregated APIs.

The apiserver's request handlers are generators and use no sockets, so a call takes three steps:

1. The handler yields an ``OutboundRequest``, or a list of them to be sent in parallel.
2. The apiserver tries ``send_now``. If a reply takes time, it suspends the handler and uses ``send_async``.
3. The apiserver resumes the handler with the ``Reply``, or the list of replies.

An ``OutboundClient`` does the sending. If the cluster is served over HTTP, this is a real HTTP client. Otherwise it is
``FunctionWebhooks``, which calls Python functions that the user has registered in place of webhook servers.

Upstream: apiserver/pkg/util/webhook (client.go, serviceresolver.go).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple, Protocol, Self

import orjson

from kubesim._base.callables import check_sync_function
from kubesim.api.errors import ApiError
from kubesim.api.plain import copy
from kubesim.apiserver.admission.contract import ClusterReader
from kubesim.apiserver.dynamic.simulated import SimulatedWebhooks
from kubesim.errors import is_quit
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND
from kubesim.types import Object

HANDLERS_MAX = 1024


class OutboundRequest(NamedTuple):
    """An outbound HTTP request with a JSON body.

    Attributes:
        service: The (namespace, name, port) if the URL names a Service.
        ca_bundle: The certificates of the CAs to trust, as PEM.
        user: The client's UserInfo, if this request is forwarded to an aggregated API. It may then have any method, and no body.
    """

    url: str
    body: Any
    service: tuple[str, str, int] | None = None
    ca_bundle: bytes = b""
    timeout_ns: int = 10 * SECOND
    user: Mapping[str, Any] | None = None
    method: str = "POST"
    content_type: str = "application/json"
    is_insecure: bool = False  # skip the verification of the server's certificate


class Reply(NamedTuple):
    """An HTTP response. If the connection failed, ``failure`` has the error message that Go's HTTP client would give."""

    status: int = 200
    body: bytes = b""
    failure: str = ""


Done = Callable[[Reply], object]  # a callback that receives a reply
# The requests in a list are sent in parallel, and each is replaced by its reply when that arrives.
RequestOrBatch = OutboundRequest | list[OutboundRequest | Reply]
DEADLINE = "context deadline exceeded"  # Go's error message for a timeout


class OutboundClient(Protocol):
    """The interface through which the apiserver sends outbound requests: ``ask`` is synchronous, and ``ask_later`` asynchronous."""

    def ask(self, question: OutboundRequest) -> Reply | None:
        """Send the request ``question`` and return its reply. Return None if the caller must use ``ask_later`` instead."""

    def ask_later(self, question: OutboundRequest, done: Done) -> None:
        """Send the request ``question``, and call ``done`` with its reply. That call never happens before this method returns."""

    def knows(self, question: OutboundRequest) -> bool:
        """Return whether a registered Python function serves the request ``question``."""

    @property
    def functions(self) -> "FunctionWebhooks":
        """The registered Python functions."""


def is_skipped(client: OutboundClient, cluster: ClusterReader, request: OutboundRequest) -> bool:
    """Return whether to skip a webhook because its server is not really running.

    That is the case if the webhook's Service is backed only by simulated Pods, which run no code, and the user has registered neither a
    Python function nor a local program to serve it.
    """
    if request.service is None:
        return False
    functions = client.functions
    if functions.knows(request) or functions.simulated.has_program(request):
        return False
    namespace, name, _ = request.service
    return functions.simulated.skips(cluster, namespace, name)


def send_now(client: OutboundClient, requests: RequestOrBatch) -> Any:
    """Send one request or a list of requests synchronously, and return the reply or the list of replies.

    Return None if any reply takes time. In a list, each request that has got its reply is replaced by that reply, so that ``send_async``
    sends only the others.
    """
    if not isinstance(requests, list):
        return client.ask(requests)
    for index, request in enumerate(requests):
        if isinstance(request, OutboundRequest):
            requests[index] = client.ask(request) or request
    return None if any(isinstance(each, OutboundRequest) for each in requests) else requests


def send_async(client: OutboundClient, requests: RequestOrBatch, done: Callable[[Any], object]) -> None:
    """Send the outstanding requests. ``done`` gets the reply, or the list of them once it is complete."""
    if not isinstance(requests, list):
        client.ask_later(requests, done)
        return
    pending = [index for index, request in enumerate(requests) if isinstance(request, OutboundRequest)]
    outstanding_count = len(pending)

    def on_reply(index: int, reply: Reply) -> None:
        nonlocal outstanding_count
        requests[index] = reply
        outstanding_count -= 1
        if not outstanding_count:
            done(requests)

    for index in pending:
        request = requests[index]
        assert isinstance(request, OutboundRequest)
        client.ask_later(request, partial(on_reply, index))


class RegisteredFunction(NamedTuple):
    """A registered function, and its latency."""

    function: Callable[[Object], Any]
    latency_ns: int


class FunctionWebhooks:
    """An ``OutboundClient`` that calls Python functions in place of webhook servers and aggregated APIs. It is ``Cluster.webhooks``.

    A webhook function gets the posted document, such as an AdmissionReview, and returns the response. A function for an aggregated API gets
    ``{"method", "path", "query", "user", "object"}``. If a function raises an ApiError, the apiserver sees an HTTP error. If it raises any
    other exception, the apiserver sees a dropped connection.
    """

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._handlers: dict[str, RegisteredFunction] = {}  # by the ``where`` argument of ``register``
        self.simulated = SimulatedWebhooks()  # decides what happens to webhooks whose Service has only simulated Pods

    @property
    def functions(self) -> Self:
        """This object, as the ``OutboundClient`` interface requires."""
        return self

    def paths(self) -> set[str]:
        """The URL prefixes, paths and Services that have a function."""
        return set(self._handlers)

    def knows(self, question: OutboundRequest) -> bool:
        """Return whether a registered function serves the request ``question``."""
        return self._find(question) is not None

    def register(self, where: str, function: Callable[[Object], Any], latency_ns: int = 0) -> None:
        """Register a function for ``where``: a URL prefix, the ``namespace/name`` of a Service, or the path prefix of an aggregated API.

        A function for a Service takes precedence over one for a path. A cluster with one control plane handles requests synchronously, so
        there ``latency_ns`` is only compared with the webhook's timeout. Raises ValueError for a negative latency or too many functions.
        """
        check_sync_function("the function", function)  # refuses async and generator functions
        if latency_ns < 0:
            raise ValueError(f"latency_ns is {latency_ns}; expected 0 or more")
        if len(self._handlers) >= HANDLERS_MAX:
            raise ValueError(f"there are {HANDLERS_MAX} functions already, which is the limit")
        self._handlers[where] = RegisteredFunction(function, latency_ns)

    def forget(self, where: str) -> None:
        """Remove the function for ``where``, if there is one."""
        self._handlers.pop(where, None)

    def _find(self, request: OutboundRequest) -> RegisteredFunction | None:
        """Return the function for the request's Service, or else the one with the longest matching URL or path prefix."""
        target = request.url
        if request.service is not None:
            namespace, name, _ = request.service
            found = self._handlers.get(f"{namespace}/{name}")
            is_for_webhook = request.user is None  # only requests to aggregated APIs have a user
            if found is not None or is_for_webhook:
                return found
            from urllib.parse import urlsplit

            target = urlsplit(target).path
        prefixes = [where for where in self._handlers if target.startswith(where)]
        return self._handlers[max(prefixes, key=len)] if prefixes else None

    def ask(self, question: OutboundRequest) -> Reply:
        """Call the function that serves the request ``question``, and return its reply."""
        handler = self._find(question)
        if handler is None:
            return Reply(failure=connection_error(question))
        if handler.latency_ns >= question.timeout_ns:
            return Reply(failure=DEADLINE)
        is_for_webhook = question.user is None
        document = copy(question.body if is_for_webhook else forwarded_document(question))  # a copy, because the function may edit it
        try:
            body = orjson.dumps(handler.function(document))
        except ApiError as error:
            return Reply(error.code, orjson.dumps(error.status))
        except Exception as error:  # to the apiserver, a crash of the user's function is a failure of the remote server
            if is_quit(error):
                raise
            return Reply(failure=f"EOF ({type(error).__name__}: {error})")
        return Reply(body=body)

    def ask_later(self, question: OutboundRequest, done: Done) -> None:
        """Call ``done`` with the reply after the function's latency, or with a failure at the request's timeout."""
        handler = self._find(question)
        latency_ns = 0 if handler is None else min(handler.latency_ns, question.timeout_ns)
        self._kernel.after(latency_ns, lambda: done(self.ask(question)))


def forwarded_document(request: OutboundRequest) -> Object:
    """A forwarded request in the form that a function for an aggregated API gets."""
    from urllib.parse import parse_qsl, unquote, urlsplit

    parts = urlsplit(request.url)
    query = dict(parse_qsl(parts.query, keep_blank_values=True))
    return {"method": request.method, "path": unquote(parts.path), "query": query, "user": request.user, "object": request.body}


def connection_error(request: OutboundRequest) -> str:
    """Return Go's error message for a request to an address without a server."""
    from urllib.parse import urlsplit

    is_for_webhook = request.user is None
    if request.service is not None and is_for_webhook:
        _, service_name, _ = request.service
        return f'service "{service_name}" not found'
    url = urlsplit(request.url)
    host = url.hostname or ""
    port = url.port or (80 if url.scheme == "http" else 443)
    if ":" in host:  # an IPv6 address
        return f"dial tcp [{host}]:{port}: connect: connection refused"
    if host.replace(".", "").isdigit():  # an IPv4 address
        return f"dial tcp {host}:{port}: connect: connection refused"
    return f"dial tcp: lookup {host}: no such host"
