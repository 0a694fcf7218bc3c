"""The HTTP client with which ``kubesim serve`` calls webhooks and aggregated APIs.

A Service resolves to its ``kubesim.dev/address`` annotation (simulated Pods do not listen), else to its external name, else to an endpoint.
Python handlers can replace a remote server, as in an in-process cluster.

Upstream: apiserver/pkg/util/webhook/client.go, kube-aggregator/pkg/apiserver/resolvers.go, client-go/transport (the front proxy's headers).
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote, urlsplit

import orjson

from kubesim.apiserver.dynamic.simulated import ADDRESS
from kubesim.apiserver.outside import DEADLINE, Callables, Done, Question, Reply
from kubesim.apiserver.server import ApiServer
from kubesim.kernel.time import SECOND
from kubesim.server.apiserver.outbound.connections import Dial, Exchange, Headers, address_of, exchange, go_words, trusting
from kubesim.server.apiserver.outbound.dialer import Dialer

HEADER_CHARACTERS = "!#$&'*+-.^_`|~"  # allowed in a header name besides letters and digits


class Unresolved(ValueError):
    """A Service that resolves to no address."""


class HttpHooks:
    """Sends webhook requests over HTTP. ``wake`` advances the kernel's clock before a response is delivered.

    ``pair`` is the client certificate and key for aggregated APIs. ``pods`` responds for simulated Pods, which cannot be dialled; it is
    None if Pods are real.
    """

    def __init__(
        self, server: ApiServer, wake: Callable[[], object], pair: tuple[str, str] | None = None, pods: Callables | None = None
    ) -> None:
        self.dialer = Dialer(server.peek_all, runs_kubelets=pods is not None)
        self._functions = server.outside.functions
        self._server = server
        self._wake = wake
        self._pair = pair
        self._pods = pods
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def functions(self) -> Callables:
        """The Python functions that stand in for remote servers."""
        return self._functions

    def _answering(self, question: Question) -> Callables | None:
        if self._functions.knows(question):
            return self._functions
        if self._pods is not None and question.service is not None and self._pods.knows(question):
            try:
                resolved(self._server, *question.service, True)
            except Unresolved:
                return self._pods
        return None

    def knows(self, question: Question) -> bool:
        """Whether a Python handler serves this request, so that no connection is needed."""
        return self._answering(question) is not None

    def ask(self, question: Question) -> Reply | None:
        """A Python handler's synchronous reply, or None if the request must go over the network (``ask_later``)."""
        functions = self._answering(question)
        return None if functions is None else functions.ask(question)

    def ask_later(self, question: Question, done: Done) -> None:
        """Send the request asynchronously. ``done`` gets the reply within the request's timeout."""
        loop = asyncio.get_running_loop()
        functions = self._answering(question)
        if functions is not None:
            functions.ask_later(question, done)
            loop.call_soon(self._wake)
            return
        task = loop.create_task(self._post(question, done))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _post(self, question: Question, done: Done) -> None:
        reply = await post(question, lambda: self.prepared(question))
        self._wake()
        done(reply)

    def prepared(self, question: Question, headers: Headers | None = None) -> Exchange:
        """Build the HTTP request for a webhook call. Raises ValueError, Unresolved."""
        address = (
            address_of(question.url) if question.service is None else resolved(self._server, *question.service, self._pods is not None)
        )
        return prepare(question, address, self.dialer, headers, None if question.user is None else self._pair)


async def post(question: Question, request: Callable[[], Exchange]) -> Reply:
    """Send a request and return the reply, or the failure, within the webhook's timeout."""
    try:
        async with asyncio.timeout(question.timeout_ns / SECOND):
            received = await exchange(request())
    except TimeoutError:
        return Reply(failure=DEADLINE)
    except Exception as error:  # the waiting write must always get a reply
        return Reply(failure=go_words(error, question.url, server_name(question)))
    return Reply(received.status, received.body)


def prepare(
    question: Question,
    address: tuple[str, int],
    dial: Dial,
    headers: Headers | None = None,
    pair: tuple[str, str] | None = None,
    checks_time: bool = True,
) -> Exchange:
    """Build the HTTP request for a webhook call. A bytes body is sent unchanged. Raises ValueError."""
    is_tls = urlsplit(question.url).scheme == "https"
    context = trusting(question.authority, question.is_insecure, pair, checks_time) if is_tls else None
    if headers is None:
        headers = [("Accept", "application/json, */*"), ("User-Agent", "kube-apiserver-admission")]
        if question.body is not None:
            headers.append(("Content-Type", question.content_type))
    if question.user is not None:
        headers = [*headers, *identity_headers(question.user)]
    body = b"" if question.body is None else question.body
    if not isinstance(body, bytes):
        body = orjson.dumps(body, option=orjson.OPT_SORT_KEYS)
    return Exchange(question.method, question.url, headers, body, address, server_name(question), context, dial)


def server_name(question: Question) -> str:
    """The name for which the server's certificate must be valid."""
    if question.service is not None:
        return f"{question.service[1]}.{question.service[0]}.svc"
    return urlsplit(question.url).hostname or ""


def identity_headers(user: Mapping[str, Any]) -> Headers:
    """The front-proxy headers that identify the user."""
    found = [("X-Remote-User", user["username"])]
    if user.get("uid"):
        found.append(("X-Remote-Uid", user["uid"]))
    found += [("X-Remote-Group", group) for group in user.get("groups") or ()]
    for key, values in (user.get("extra") or {}).items():
        found += [(f"X-Remote-Extra-{quote(key, safe=HEADER_CHARACTERS)}", value) for value in values]
    return [(name, value.encode().decode("latin-1")) for name, value in found]


def resolved(server: ApiServer, namespace: str, name: str, port: int, simulates_pods: bool = False) -> tuple[str, int]:
    """Resolve a Service's port to an address. Raises Unresolved."""
    service = server.peek("services", namespace, name)
    if service is None:
        raise Unresolved(f'service "{name}" not found')
    spec, given = service["spec"], (service["metadata"].get("annotations") or {}).get(ADDRESS, "")
    if given:
        host, _, number = given.rpartition(":")
        return host.strip("[]") or given, int(number) if host and number.isdecimal() else port
    if spec.get("type") == "ExternalName":
        return spec["externalName"], port
    wanted = next((each for each in spec.get("ports") or () if each["port"] == port), None)
    if wanted is None:
        raise Unresolved(f'no service port {port} found for service "{name}"')
    for piece in server.peek_all("endpointslices.discovery.k8s.io", namespace):
        if (piece["metadata"].get("labels") or {}).get("kubernetes.io/service-name") != name:
            continue
        numbers = [each["port"] for each in piece.get("ports") or () if each.get("name", "") == wanted.get("name", "")]
        for each in piece.get("endpoints") or ():
            is_listening = not simulates_pods or (each.get("targetRef") or {}).get("kind") != "Pod"
            if numbers and is_listening and (each.get("conditions") or {}).get("ready") is not False:
                return each["addresses"][0], numbers[0]
    raise Unresolved(f"dial tcp {spec.get('clusterIP', '')}:{port}: connect: connection refused")
