"""The apiserver's outbound calls, to admission webhooks, conversion webhooks and aggregated APIs.

Request handlers use no sockets. A handler yields ``("ask", Question)``, just as it yields etcd requests, and the driver passes that to its
``Outside``. For a served cluster this is an HTTP client. In process it is ``Callables``: Python functions that respond in virtual time.

A response that takes time suspends the handler: ``ApiServer.call`` raises ``Suspended``, and the caller continues with its ``then``.

Upstream: apiserver/pkg/util/webhook (client.go, serviceresolver.go).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple, Protocol, Self
from urllib.parse import parse_qsl, unquote, urlsplit

import orjson

from kubesim.api.errors import ApiError
from kubesim.api.plain import copy
from kubesim.apiserver.admission.contract import Policy
from kubesim.apiserver.dynamic.simulated import SimulatedWebhooks
from kubesim.callables import check_plain
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND
from kubesim.types import Object

HANDLERS_MAX = 1024


class Question(NamedTuple):
    """An outbound HTTP request with a JSON body.

    Attributes:
        service: The (namespace, name, port) if the URL names a Service.
        authority: The CA bundle, as PEM.
        user: The client's UserInfo, if this request is forwarded to an aggregated API. It may then have any method, and no body.
    """

    url: str
    body: Any
    service: tuple[str, str, int] | None = None
    authority: bytes = b""
    timeout_ns: int = 10 * SECOND
    user: Mapping[str, Any] | None = None
    method: str = "POST"
    content_type: str = "application/json"
    is_insecure: bool = False  # skip the verification of the server's certificate


class Reply(NamedTuple):
    """An HTTP response, or the ``failure`` of the connection with Go's message."""

    status: int = 200
    body: bytes = b""
    failure: str = ""


Done = Callable[[Reply], object]
Asked = Question | list[Question | Reply]  # a list is sent in parallel, and gets a list of replies in the same order
DEADLINE = "context deadline exceeded"


class Outside(Protocol):
    """Makes the outbound calls."""

    def ask(self, question: Question) -> Reply | None:
        """Return the reply if it is available synchronously, and None if it takes time."""

    def ask_later(self, question: Question, done: Done) -> None:
        """Send a request. ``done`` gets the reply, always after this has returned."""

    def knows(self, question: Question) -> bool:
        """Whether a Python function is registered for the request."""

    @property
    def functions(self) -> "Callables":
        """The registered Python functions."""


def is_skipped(outside: Outside, cluster: Policy, question: Question) -> bool:
    """Whether a webhook is not called: no function answers for it, and only simulated Pods are behind its Service."""
    if question.service is None or outside.functions.knows(question) or outside.functions.simulated.has_program(question):
        return False
    return outside.functions.simulated.skips(cluster, *question.service[:2])


def answer(outside: Outside, asked: Asked) -> Any:
    """Return the reply, or all replies, if available synchronously. Otherwise return None; replies so far replace their questions in the
    list.
    """
    if not isinstance(asked, list):
        return outside.ask(asked)
    for index, question in enumerate(asked):
        if isinstance(question, Question):
            asked[index] = outside.ask(question) or question
    return None if any(isinstance(each, Question) for each in asked) else asked


def answer_later(outside: Outside, asked: Asked, done: Callable[[Any], object]) -> None:
    """Send the outstanding requests. ``done`` gets the reply, or the list of them once it is complete."""
    if not isinstance(asked, list):
        outside.ask_later(asked, done)
        return
    waiting = [index for index, question in enumerate(asked) if isinstance(question, Question)]
    count = len(waiting)

    def put(index: int, reply: Reply) -> None:
        nonlocal count
        asked[index] = reply
        count -= 1
        if not count:
            done(asked)

    for index in waiting:
        question = asked[index]
        assert isinstance(question, Question)
        outside.ask_later(question, partial(put, index))


class Handler(NamedTuple):
    """A registered function, and its latency."""

    function: Callable[[Object], Any]
    latency_ns: int


class Callables:
    """Python functions as webhooks and aggregated APIs.

    A webhook gets the posted document and returns the response. An ApiError that it raises becomes an HTTP error, and any other exception a
    dropped connection. A function for an aggregated API gets each request as ``{"method", "path", "query", "user", "object"}``.
    """

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._handlers: dict[str, Handler] = {}
        self.simulated = SimulatedWebhooks()

    @property
    def functions(self) -> Self:
        """This object, as the ``Outside`` interface requires."""
        return self

    def paths(self) -> set[str]:
        """The URL prefixes, paths and Services that have a function."""
        return set(self._handlers)

    def knows(self, question: Question) -> bool:
        """Whether a function is registered for the request."""
        return self._find(question) is not None

    def register(self, where: str, function: Callable[[Object], Any], latency_ns: int = 0) -> None:
        """Register a function for ``where``: a URL prefix, the ``namespace/name`` of a Service, or the path prefix of an aggregated API.

        A function for a Service takes precedence over one for a path. A cluster with one control plane handles requests synchronously, so
        there ``latency_ns`` is only compared with the webhook's timeout. Raises ValueError for a negative latency or too many functions.
        """
        check_plain("the function", function)
        if latency_ns < 0:
            raise ValueError(f"latency_ns is {latency_ns}; expected 0 or more")
        if len(self._handlers) >= HANDLERS_MAX:
            raise ValueError(f"there are {HANDLERS_MAX} functions already, which is the limit")
        self._handlers[where] = Handler(function, latency_ns)

    def forget(self, where: str) -> None:
        """Remove the function for ``where``, if there is one."""
        self._handlers.pop(where, None)

    def _find(self, question: Question) -> Handler | None:
        text = question.url
        if question.service is not None:
            found = self._handlers.get("/".join(question.service[:2]))
            if found is not None or question.user is None:
                return found
            text = urlsplit(text).path
        fitting = [where for where in self._handlers if text.startswith(where)]
        return self._handlers[max(fitting, key=len)] if fitting else None

    def ask(self, question: Question) -> Reply:
        """Call the function now, and return its reply."""
        handler = self._find(question)
        if handler is None:
            return Reply(failure=unreachable(question))
        if handler.latency_ns >= question.timeout_ns:
            return Reply(failure=DEADLINE)
        document = copy(question.body if question.user is None else handed_on(question))  # the function may edit it
        try:
            return Reply(body=orjson.dumps(handler.function(document)))
        except ApiError as error:
            return Reply(error.code, orjson.dumps(error.status))
        except Exception as error:  # to the apiserver, a crash of the user's function is a failure of the remote server
            return Reply(failure=f"EOF ({type(error).__name__}: {error})")

    def ask_later(self, question: Question, done: Done) -> None:
        """Reply after the function's latency, or at the timeout if that is earlier."""
        handler = self._find(question)
        latency_ns = 0 if handler is None else min(handler.latency_ns, question.timeout_ns)
        self._kernel.after(latency_ns, lambda: done(self.ask(question)))


def handed_on(question: Question) -> Object:
    """A forwarded request in the form that a function for an aggregated API gets."""
    parts = urlsplit(question.url)
    query = dict(parse_qsl(parts.query, keep_blank_values=True))
    return {"method": question.method, "path": unquote(parts.path), "query": query, "user": question.user, "object": question.body}


def unreachable(question: Question) -> str:
    """Go's error message for a request to an address without a server."""
    if question.service is not None and question.user is None:
        return f'service "{question.service[1]}" not found'
    parts = urlsplit(question.url)
    host, port = parts.hostname or "", parts.port or (80 if parts.scheme == "http" else 443)
    if host.replace(".", "").isdigit() or ":" in host:
        return f"dial tcp {f'[{host}]' if ':' in host else host}:{port}: connect: connection refused"
    return f"dial tcp: lookup {host}: no such host"
