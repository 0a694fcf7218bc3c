"""What the apiserver asks of others: admission and conversion webhooks and aggregated APIs, by HTTP or as Python functions.

Below the drivers there are no sockets, so a verb that needs an answer from outside yields ``("ask", Question)``, as it yields requests for
etcd, and whoever drives it asks its ``Outside``: the HTTP door fills in a client, a cluster in process has ``Callables``, which are
answered in virtual time. An answer that takes time suspends the verb: ``ApiServer.call`` raises ``Suspended``, and who called goes on
with ``then``.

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
    """A JSON document posted to a URL. ``service`` is (namespace, name, port) when the URL names a Service; ``authority`` is PEM.

    With a ``user`` (a UserInfo) it is a request that is handed on to an aggregated API, by any method and perhaps without a document.
    """

    url: str
    body: Any
    service: tuple[str, str, int] | None = None
    authority: bytes = b""
    timeout_ns: int = 10 * SECOND
    user: Mapping[str, Any] | None = None
    method: str = "POST"
    content_type: str = "application/json"
    is_insecure: bool = False  # whoever answers is believed to be the right one


class Reply(NamedTuple):
    """What came back: a status and bytes, or the ``failure`` of the connection in Go's words."""

    status: int = 200
    body: bytes = b""
    failure: str = ""


Done = Callable[[Reply], object]
Asked = Question | list[Question | Reply]  # several are asked at once, and answered by a list in the same order
DEADLINE = "context deadline exceeded"


class Outside(Protocol):
    """Who answers questions."""

    def ask(self, question: Question) -> Reply | None:
        """The answer if it is there at once, None when it takes time."""

    def ask_later(self, question: Question, done: Done) -> None:
        """Ask; ``done`` gets the answer, not before this returns."""

    def knows(self, question: Question) -> bool:
        """Whether a Python function answers."""

    @property
    def functions(self) -> "Callables":
        """The Python functions that answer."""


def is_skipped(outside: Outside, cluster: Policy, question: Question) -> bool:
    """Whether a webhook is not called: no function answers for it, and only simulated Pods are behind its Service."""
    if question.service is None or outside.functions.knows(question):
        return False
    return outside.functions.simulated.skips(cluster, *question.service[:2])


def answer(outside: Outside, asked: Asked) -> Any:
    """The answer if it is there at once, or None; what one of several has answered stands in its place then."""
    if not isinstance(asked, list):
        return outside.ask(asked)
    for index, question in enumerate(asked):
        if isinstance(question, Question):
            asked[index] = outside.ask(question) or question
    return None if any(isinstance(each, Question) for each in asked) else asked


def answer_later(outside: Outside, asked: Asked, done: Callable[[Any], object]) -> None:
    """Ask; ``done`` gets the answer, that of several when the last has come."""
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
    """A function that answers for a URL or a Service, and how long it takes."""

    function: Callable[[Object], Any]
    latency_ns: int


class Callables:
    """Python functions as webhooks. A function gets the posted document and returns one; what it raises is a dropped connection.

    A function that serves an aggregated API gets each request as ``{"method", "path", "query", "user", "object"}``. What it returns is the
    answer, an ApiError that it raises is one, too.
    """

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._handlers: dict[str, Handler] = {}
        self.simulated = SimulatedWebhooks()

    @property
    def functions(self) -> Self:
        """These."""
        return self

    def paths(self) -> set[str]:
        """Where functions are registered."""
        return set(self._handlers)

    def knows(self, question: Question) -> bool:
        """Whether a function answers."""
        return self._find(question) is not None

    def register(self, where: str, function: Callable[[Object], Any], latency_ns: int = 0) -> None:
        """Answer for ``where``: the beginning of a URL, or ``namespace/name`` of a Service. ``latency_ns`` of 0 answers at once.

        The beginning of a path is the aggregated API below it, whichever Service it is behind; one for the Service goes first.

        A cluster of one master does not wait for an answer (its requests are answered in place): there a latency is only compared with
        the timeout of the webhook. Raises ValueError for a negative latency or too many functions.
        """
        check_plain("the function", function)
        if latency_ns < 0:
            raise ValueError(f"latency_ns is {latency_ns}; expected 0 or more")
        if len(self._handlers) >= HANDLERS_MAX:
            raise ValueError(f"there are {HANDLERS_MAX} functions already, which is the limit")
        self._handlers[where] = Handler(function, latency_ns)

    def forget(self, where: str) -> None:
        """Answer for ``where`` no longer."""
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
        """Answer in place."""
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
        except Exception as error:  # whatever the user's function does is an answer of the other side
            return Reply(failure=f"EOF ({type(error).__name__}: {error})")

    def ask_later(self, question: Question, done: Done) -> None:
        """Answer after the function's latency, or when the time is over."""
        handler = self._find(question)
        latency_ns = 0 if handler is None else min(handler.latency_ns, question.timeout_ns)
        self._kernel.after(latency_ns, lambda: done(self.ask(question)))


def handed_on(question: Question) -> Object:
    """A request to an aggregated API as a function gets it."""
    parts = urlsplit(question.url)
    query = dict(parse_qsl(parts.query, keep_blank_values=True))
    return {"method": question.method, "path": unquote(parts.path), "query": query, "user": question.user, "object": question.body}


def unreachable(question: Question) -> str:
    """What Go says of a place where nobody listens."""
    if question.service is not None and question.user is None:
        return f'service "{question.service[1]}" not found'
    parts = urlsplit(question.url)
    host, port = parts.hostname or "", parts.port or (80 if parts.scheme == "http" else 443)
    if host.replace(".", "").isdigit() or ":" in host:
        return f"dial tcp {f'[{host}]' if ':' in host else host}:{port}: connect: connection refused"
    return f"dial tcp: lookup {host}: no such host"
