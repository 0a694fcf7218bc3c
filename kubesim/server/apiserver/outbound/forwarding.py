"""Proxy requests to aggregated API servers and stream their responses back.

The user's identity is sent in front-proxy headers, authenticated by the front-proxy client certificate. Hop-by-hop headers and the client's
credentials are not forwarded.

Upstream: kube-aggregator/pkg/apiserver/handler_proxy.go, net/http/httputil.ReverseProxy.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import cast

import orjson
from wsproto.utilities import ProtocolError

from kubesim.api.errors import bad_request
from kubesim.apiserver.api_service_checks import routed
from kubesim.apiserver.api_services import Backend
from kubesim.apiserver.outside import Outside, Question, Reply
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.answers import Answer, text
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.exec.streams import Feed
from kubesim.server.apiserver.outbound.connections import FAILURES, Headers, Incoming, go_words, opened
from kubesim.server.apiserver.outbound.hooks import HttpHooks, Unresolved, server_name
from kubesim.server.apiserver.outbound.tunnel import Receive, Send, tunnel

HOP_BY_HOP = frozenset((
    "connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "proxy-connection", "te", "trailer", "transfer-encoding",
    "upgrade",
))  # fmt: skip
OWN = frozenset(("host", "content-length", "authorization", "x-forwarded-for"))
OWN_PREFIXES = ("x-remote-", "impersonate-")
DISCOVERY_SECONDS_MAX = 5.0


def question_of(call: Call, backend: Backend, server: ApiServer) -> Question | None:
    """The request to the backend, or None when it is not available."""
    namespace, name, port = backend.place
    service = server.peek("services", namespace, name)
    where, problem = routed(service, port) if service is not None else ("", "not found")
    if problem or not backend.is_available:
        return None
    return backend.question(f"https://{where}{call.uri}", call.user.info, call.method, call.body or None)


async def forward(call: Call, backend: Backend, server: ApiServer) -> Answer | Feed:
    """Proxy a call to the backend of its group version. Proxy failures produce upstream's plain-text errors."""
    question, outside = question_of(call, backend, server), cast(HttpHooks, server.outside)
    if question is None:
        return _unavailable("service unavailable")
    if outside.knows(question):
        return await _asked(question, outside)
    is_discovery = not call.target.is_resource and call.path.strip("/").count("/") == 2
    try:
        async with asyncio.timeout(DISCOVERY_SECONDS_MAX if is_discovery else None):
            incoming = await opened(outside.prepared(question, request_headers(call)))
    except TimeoutError:
        return _unavailable("context deadline exceeded")
    except Unresolved:
        return _unavailable("service unavailable")
    except FAILURES as error:
        return _unavailable(go_words(error, question.url, server_name(question)))
    return Feed(_body(incoming), "", incoming.status, kept(incoming.headers))


async def forward_socket(
    call: Call, backend: Backend, server: ApiServer, protocols: Sequence[str], receive: Receive, send: Send
) -> Answer | None:
    """Proxy a WebSocket until it closes. If it cannot be opened, return the error before anything is sent."""
    question = question_of(call, backend, server)
    if question is None or server.outside.knows(question):
        return _unavailable("service unavailable")
    try:
        await tunnel(cast(HttpHooks, server.outside).prepared(question, request_headers(call)), protocols, receive, send)
    except Unresolved:
        return _unavailable("service unavailable")
    except (*FAILURES, ProtocolError) as error:
        return _unavailable(go_words(error, question.url, server_name(question)))
    return None


async def _asked(question: Question, outside: Outside) -> Answer:
    """The response of a Python handler. Handlers exchange whole documents, so they cannot serve watches."""
    answered: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
    try:
        body = None if question.body is None else orjson.loads(question.body)
    except orjson.JSONDecodeError as error:
        raise bad_request(f"the body is not JSON: {error}") from None
    outside.ask_later(question._replace(body=body), answered.set_result)
    reply = await answered
    return _unavailable(reply.failure) if reply.failure else Answer(reply.status, reply.body)


def _unavailable(why: str) -> Answer:
    return text(f"{why}\n", 503, [("X-Content-Type-Options", "nosniff")])


async def _body(incoming: Incoming) -> AsyncIterator[bytes]:
    try:
        async for data in incoming.chunks():
            yield data
    finally:
        incoming.close()


def kept(headers: Headers) -> Headers:
    """The headers without the hop-by-hop ones."""
    named = {name.strip().lower() for key, value in headers if key.lower() == "connection" for name in value.split(",")}
    return [(name, value) for name, value in headers if name.lower() not in HOP_BY_HOP and name.lower() not in named]


def request_headers(call: Call) -> Headers:
    """The request headers to forward, excluding the identity headers."""
    found = [(name, value) for name, value in kept(call.header_list) if name not in OWN and not name.startswith(OWN_PREFIXES)]
    passed = [value for name, value in call.header_list if name == "x-forwarded-for"]
    return [*found, ("X-Forwarded-For", ", ".join([*passed, call.client]))] if call.client else found
