"""The ASGI application: authentication, impersonation, authorization, routing and content negotiation.

Upstream: apiserver/pkg/server/config.go (DefaultBuildHandlerChain) and endpoints/installer.go.
"""

import asyncio
import time
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, MutableMapping
from functools import partial
from typing import Any, TypeVar
from urllib.parse import unquote

from kubesim.api.errors import ApiError, bad_request, too_large
from kubesim.api.limits import BODY_BYTES_MAX
from kubesim.apiserver.registry import no_such_resource
from kubesim.apiserver.requests import Suspended
from kubesim.apiserver.server import ApiServer
from kubesim.faults.interceptor import Attempt
from kubesim.process.loop import SteppedLoop
from kubesim.server.apiserver.admitting import CONNECTIONS, connected
from kubesim.server.apiserver.answers import Answer, Broken, text
from kubesim.server.apiserver.audit import Audit
from kubesim.server.apiserver.auth.rbac import AlwaysAllow, Attributes, Rbac, forbidden_message
from kubesim.server.apiserver.auth.reviews import Reviews
from kubesim.server.apiserver.auth.users import Authenticator, User, impersonated
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.control import PREFIX as CONTROL_PREFIX
from kubesim.server.apiserver.control import Control
from kubesim.server.apiserver.discovery.aggregated_openapi import describe
from kubesim.server.apiserver.discovery.custom_routes import Converted
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.apiserver.encoding import media
from kubesim.server.apiserver.encoding.encoder import Encoder
from kubesim.server.apiserver.encoding.representations import check_include
from kubesim.server.apiserver.encoding.warning_headers import warning_headers
from kubesim.server.apiserver.exec.containers import Containers
from kubesim.server.apiserver.exec.streams import PROTOCOLS, SUBRESOURCES, Feed, Streams, no_forwarding
from kubesim.server.apiserver.faults import Faults, attempt_of, too_old
from kubesim.server.apiserver.metrics import Requests, metrics_text, subject_of
from kubesim.server.apiserver.operations import Operations
from kubesim.server.apiserver.outbound.forwarding import forward, forward_socket
from kubesim.server.apiserver.pages import VERSION, Pages
from kubesim.server.apiserver.socket_watch import SocketWatch
from kubesim.server.apiserver.storage.journal import Journal
from kubesim.server.apiserver.storage.remote import Remote
from kubesim.server.apiserver.watching import BOOKMARK_SECONDS, TIMEOUT_SECONDS_MIN, EventEncoder, Stream

T = TypeVar("T")
Scope = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]

STREAMED = tuple(f"{each};stream=watch" for each in (media.JSON, media.PROTOBUF))
READS = ("GET", "HEAD")
TOO_LARGE_SECONDS = 3.0  # how long a read waits for a future resourceVersion
DEPRECATED = {  # every request for these kinds gets a Warning header
    ("", "v1", "componentstatuses"): "v1 ComponentStatus is deprecated in v1.19+",
    ("", "v1", "endpoints"): "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
}


class App:
    """The ASGI application. ``wake`` advances the kernel's clock before each request is handled."""

    def __init__(
        self, server: ApiServer, wake: Callable[[], object], routes: Routes, authenticator: Authenticator, authorizer: Rbac | AlwaysAllow
    ) -> None:
        self.server = server
        self.wake = wake
        self.routes = routes
        self.authenticator = authenticator
        self.authorizer = authorizer
        self.pages: Pages
        self.reviews: Reviews
        self.channels = Streams(Containers(server, None), wake, lambda: self.is_stopping)
        self.encoder = Encoder(server.registry.by_type)
        server.audit.append(self.encoder.forget)
        self.operations = Operations(server, self.encoder, authorizer)
        self.requests = Requests()
        self.streams: dict[Stream, Call] = {}
        self.feeds: set[asyncio.Task[None]] = set()  # each ends when its client goes away; cancelled, when the server stops
        self.journal: Journal | None = None
        self.remote: Remote | None = None  # set when using an external etcd
        self.faults: Faults | None = None
        self.on_response: Callable[[Attempt, ApiError | None], object] = lambda attempt, error: None  # only while faults are armed
        self.control: Control | None = None
        self.audit: Audit | None = None
        self.startup_warnings: list[str] = []  # sent with the first resource request
        self.deletion_gap_seconds = 0.0  # see Stream.gap_seconds
        self.is_stopping = False
        self.is_handling = False  # a request that can wait for a webhook without blocking the loop

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        call = self._call_of(scope)
        if scope["type"] == "websocket":
            if not call.is_watch or self.server.api_services.backend_at(call.path) is not None:
                await self._socket(call, scope, receive, send)
                return
            socket = SocketWatch(receive, send, scope["subprotocols"])
            receive, send = socket.receive, socket.send
        outcome: Answer | Stream | Feed | Broken
        try:
            call.body = await self._read_body(call, receive)
            self.wake()
            if self.control is not None and call.path.startswith(CONTROL_PREFIX):
                self.admit(call)
                outcome = await self.control.answer(call)
            elif self.faults is not None and self.faults.is_armed and call.target.is_resource:
                outcome = await self._handle_with_faults(call, scope)
            else:
                outcome = await self._handle(call)
        except ApiError as error:
            outcome = self.refusal(call, error)
        except Exception as error:
            traceback.print_exception(error)
            outcome = self.refusal(call, ApiError(500, "InternalError", f"Internal error occurred: {error}"))
        if self.journal is not None and not isinstance(outcome, Stream):
            outcome = await self._once_durable(self.journal, call, outcome)
        if isinstance(outcome, Broken):
            outcome.abort()
        elif isinstance(outcome, Answer):
            self._audit_answer(call, outcome.status, outcome.body)
            await self._send(call, outcome, send)
        else:
            if isinstance(outcome, Stream) or call.is_watch or call.target.subresource in SUBRESOURCES:
                self._audit_start(call)
            try:
                if isinstance(outcome, Stream):
                    await self._stream(call, outcome, receive, send)
                else:
                    await self._feed(call, outcome, receive, send)
            finally:
                status = 200 if isinstance(outcome, Stream) else outcome.status
                self._audit_answer(call, status)
                self.requests.add(call, status, time.perf_counter() - call.start)

    async def _once_durable(self, journal: Journal, call: Call, outcome: Answer | Feed | Broken) -> Answer | Feed | Broken:
        """Delay a response until all writes that it could reveal are on disk. Error responses can reveal writes too."""
        try:
            if call.method not in READS and call.path.startswith(CONTROL_PREFIX):
                await journal.durable()
            elif call.method not in READS or call.target.is_resource:
                await journal.durable(self.server.store.revision)
        except OSError as error:
            if isinstance(outcome, Feed):
                return outcome  # a log or a proxied response, which has no resourceVersion
            return self.refusal(call, ApiError(500, "InternalError", f"Internal error occurred: cannot write the log: {error.strerror}"))
        return outcome

    async def _send_events(self, data: bytes, send: Send) -> None:
        """Send part of a watch once it is on disk. Raises OSError."""
        if data and self.journal is not None:
            await self.journal.durable(self.server.store.revision)
        await send({"type": "http.response.body", "body": data, "more_body": True})

    def _audit_start(self, call: Call) -> None:
        if self.audit is not None and call.audit is not None:
            self.audit.started(call, call.audit)

    def _audit_answer(self, call: Call, status: int, body: bytes = b"") -> None:
        if self.audit is not None:
            self.audit.complete(call, call.audit or self.audit.received(call), status, body)

    async def _handled(self, call: Call) -> Answer | Stream | Feed:
        """Handle a call, restarting it after each response from a webhook or an external etcd. Raises ApiError."""
        services = self.server.api_services
        if services.backends:
            backend = services.backend_at(call.path.removeprefix("/openapi/v3"))
            if backend is not None:
                self.admit(call)
                return await forward(call, backend, self.server)
            if call.path.startswith("/openapi/"):
                self.pages.openapi.add(await describe(services.backends, self.server.outside))
        if self.remote is not None and call.method in READS and call.target.is_resource:
            await self.remote.fresh(call.query.get("resourceVersion", ""))
            self.wake()
        return await self._settled(self.handle, call)

    async def _settled(self, function: Callable[[Call], T], call: Call) -> T:
        """Run a function on a call, restarting it after each response that it had to wait for. Raises ApiError."""
        while True:
            self.is_handling = True
            try:
                return function(call)
            except Suspended as pause:
                answered: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
                pause.then(answered.set_result)
            finally:
                self.is_handling = False
            call.again(await answered)
            self.wake()

    def _call_of(self, scope: Scope) -> Call:
        headers = [(name.decode("latin-1").lower(), value.decode("latin-1")) for name, value in scope["headers"]]
        raw_path = scope.get("raw_path") or scope["path"].encode()
        path = raw_path.decode("latin-1").partition("?")[0]
        method = scope.get("kubesim.method") or scope.get("method", "GET")
        call = Call(method, path, scope["query_string"].decode("latin-1"), headers, scope.get("kubesim.certificate"))
        call.start = time.perf_counter()
        client = scope.get("client")
        call.client = client[0] if client else ""
        return call

    async def _read_body(self, call: Call, receive: Receive) -> bytes:
        length = call.headers.get("content-length", "")
        if not length and "transfer-encoding" not in call.headers:
            return b""
        if length.isdecimal() and int(length) > BODY_BYTES_MAX:
            raise too_large(f"limit is {BODY_BYTES_MAX}")
        parts: list[bytes] = []
        size = 0
        while True:
            message = await receive()
            if message["type"] == "http.disconnect":  # half of a YAML body may well be a valid object
                raise bad_request("unexpected EOF")
            part = message.get("body", b"")
            size += len(part)
            if size > BODY_BYTES_MAX:
                raise too_large(f"limit is {BODY_BYTES_MAX}")
            parts.append(part)
            if not message.get("more_body"):
                return parts[0] if len(parts) == 1 else b"".join(parts)

    # -- handler chain --

    async def _handle(self, call: Call) -> Answer | Stream | Feed:
        """Handle a call. A read of a future resourceVersion waits for it. Raises ApiError."""
        try:
            return await self._handled(call)
        except ApiError as error:
            # Do not retry any other 504: a write that timed out may have been committed.
            if error.code != 504 or call.method not in READS or not error.details.get("causes"):
                raise
        await asyncio.sleep(TOO_LARGE_SECONDS)
        self.wake()
        call.forget()
        return await self._handled(call)

    async def _handle_with_faults(self, call: Call, scope: Scope) -> Answer | Stream | Feed | Broken:
        """Apply any matching faults to a call, then handle it. Raises ApiError."""
        assert self.faults is not None
        self.admit(call)
        attempt = attempt_of(call)
        hit = self.faults.hit(attempt)
        if hit.delay_ns:
            await self._pass(hit.delay_ns)
        if hit.breaks_before:
            return Broken(scope.get("kubesim.abort"))
        if hit.error is not None:
            raise hit.error
        call.read_at = hit.read_at
        try:
            outcome = await self._handle(call)
        except ApiError as error:
            self.on_response(attempt, error)
            raise
        self.on_response(attempt, None)
        if hit.is_expired and isinstance(outcome, Stream):
            outcome.expire(too_old())
        return Broken(scope.get("kubesim.abort")) if hit.breaks_after else outcome

    async def _pass(self, delay_ns: int) -> None:
        """Sleep for a duration on the cluster's clock."""
        passed = asyncio.Event()
        self.server.kernel.after(delay_ns, passed.set)
        self.wake()
        await passed.wait()

    def admit(self, call: Call) -> None:
        """Authenticate and authorize a call. Raises ApiError."""
        call.user = call.authenticated = self.authenticator.authenticate(call.headers.get("authorization", ""), call.certificate, call.warn)
        self._impersonate(call)
        if self.audit is not None and call.audit is None:
            call.audit = self.audit.received(call)
        self._authorize(call)

    def handle(self, call: Call) -> Answer | Stream | Feed:
        """Handle a call whose body has been read. Raises ApiError."""
        self.admit(call)
        target = call.target
        if not target.is_resource:
            answer = self.pages.answer(call)
            if answer is None:
                return self._nothing_at(call)
            return answer
        if not self.routes.has_group(target.group):
            return self._nothing_at(call)
        if "." in target.group and self.routes.is_page(target):
            return text("404 page not found\n", 404)
        call.route = self.routes.resolve(target, call.method)
        if not media.passes_first_gate(call.headers.get("accept", "")) and target.subresource != "log":
            raise media.not_acceptable_gate()
        plain = media.WITHOUT_MESSAGES if "definition" in call.route.row else ()
        form = media.negotiate(call.headers.get("accept", ""), plain=plain)
        if form is None:
            raise media.not_acceptable()
        call.form = form
        while self.startup_warnings:
            call.warn(self.startup_warnings.pop(0))
        deprecation = call.route.row.get("deprecation") or DEPRECATED.get((target.group, target.version, target.resource))
        if deprecation is not None:
            call.warn(deprecation)
        answer = self.reviews.answer(call)
        if answer is not None:
            return answer
        if target.resource == "componentstatuses" and not target.group:
            return self.operations.component_statuses(call)
        if target.verb == "watch" and not target.subresource:
            return self._watch(call)
        if target.subresource in SUBRESOURCES:
            if target.subresource == "log":
                return self.channels.log(call)
            connected(self.server, call)
            raise self.channels.refuse(call)
        return self.operations.execute(call)

    def _nothing_at(self, call: Call) -> Answer:
        """404: a Status under a served API group, plain text for other paths."""
        parts = call.path.strip("/").split("/")
        if parts[0] == "api" or (parts[0] == "apis" and len(parts) > 1 and self.routes.has_group(parts[1])):
            raise no_such_resource()
        return text("404 page not found\n", 404)

    def _impersonate(self, call: Call) -> None:
        wanted = impersonated(call.header_list)
        if wanted is None:
            return
        self.authorize_impersonation(call, wanted)
        call.user = wanted

    def authorize_impersonation(self, call: Call, wanted: User) -> None:
        """Raise 403 unless the user may impersonate the requested identity."""
        asked = [Attributes("impersonate", resource="users", name=wanted.name)]
        if wanted.name.startswith("system:serviceaccount:") and wanted.name.count(":") == 3:
            _, _, namespace, name = wanted.name.split(":")
            asked = [Attributes("impersonate", resource="serviceaccounts", namespace=namespace, name=name)]
        for group in [value for key, value in call.header_list if key == "impersonate-group"]:
            asked.append(Attributes("impersonate", resource="groups", name=group))
        if wanted.uid:
            asked.append(Attributes("impersonate", group="authentication.k8s.io", resource="uids", name=wanted.uid))
        for key, values in wanted.extra.items():
            asked.extend(
                Attributes("impersonate", group="authentication.k8s.io", resource="userextras", subresource=key, name=value)
                for value in values
            )
        if all(self.authorizer.decide(call.user, each).allowed for each in asked):
            return
        target = call.target
        what = self._attributes(call)
        verb = f"impersonate-on:user-info:{what.verb}"
        raise self._forbidden(call, what._replace(verb=verb, name=target.name), "")

    def _attributes(self, call: Call) -> Attributes:
        target = call.target
        if not target.is_resource:
            return Attributes(call.method.lower(), False, path=unquote(call.path))
        verb = target.verb or call.method.lower()
        return Attributes(verb, True, target.group, target.resource, target.subresource, target.namespace, target.name)

    def _authorize(self, call: Call) -> None:
        asked = self._attributes(call)
        decision = self.authorizer.decide(call.user, asked)
        call.decision = decision.allowed, decision.reason
        if not decision.allowed:
            raise self._forbidden(call, asked, decision.reason)

    def _forbidden(self, call: Call, asked: Attributes, reason: str) -> ApiError:
        message = forbidden_message(call.user, asked, reason)
        if not asked.is_resource:
            return ApiError(403, "Forbidden", f"forbidden: {message}", {})
        resource = f"{asked.resource}.{asked.group}" if asked.group else asked.resource
        details: dict[str, Any] = {"name": asked.name} if asked.name else {}
        if asked.group:
            details["group"] = asked.group
        details["kind"] = asked.resource
        head = f'{resource} "{asked.name}" is forbidden' if asked.name else f"{resource} is forbidden"
        return ApiError(403, "Forbidden", f"{head}: {message}", details)

    # -- responses --

    def refusal(self, call: Call, error: ApiError) -> Answer:
        """The response for an error, in the client's encoding."""
        form = media.negotiate(call.headers.get("accept", "")) or media.DEFAULT
        status = error.status
        token = getattr(error, "continue_token", "")
        if token:
            status["metadata"] = {"continue": token}
        headers = []
        retry = error.details.get("retryAfterSeconds")
        if retry:
            headers.append(("Retry-After", str(retry)))
        return Answer(error.code, self.encoder.any(status, form.media), form.media, headers)

    @property
    def is_telling(self) -> bool:
        """Whether any watch has unsent events."""
        return any(stream.is_ready for stream in self.streams)

    def failing_checks(self) -> dict[str, str]:
        """The health checks that fail now, with the reason."""
        failing = {"shutdown": "process is shutting down"} if self.is_stopping else {}
        if self.journal is not None and self.journal.error is not None:
            failing |= dict.fromkeys(("etcd", "etcd-readiness"), f"cannot write the log: {self.journal.error.strerror}")
        return failing

    def metrics(self) -> str:
        """The metrics in Prometheus text format."""
        return metrics_text(self.server, self.requests, Counter(map(subject_of, self.streams.values())), VERSION)

    async def _send(self, call: Call, answer: Answer, send: Send) -> None:
        self.requests.add(call, answer.status, time.perf_counter() - call.start)
        headers = [] if any(name == "Cache-Control" for name, _ in answer.headers) else [(b"cache-control", b"no-cache, private")]
        if answer.status not in (204, 304):
            headers += [(b"content-type", answer.content_type.encode()), (b"content-length", b"%d" % len(answer.body))]
        for name, value in (*warning_headers(call.warnings), *answer.headers):
            headers.append((name.lower().encode("latin-1"), value.encode("utf-8")))
        await send({"type": "http.response.start", "status": answer.status, "headers": headers})
        await send({"type": "http.response.body", "body": b"" if call.method == "HEAD" else answer.body})

    async def _feed(self, call: Call, feed: Feed, receive: Receive, send: Send) -> None:
        """Stream a response until it ends, the client disconnects or the server stops. A failed stream is left unterminated."""
        headers = [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in feed.headers]
        if feed.content_type:
            headers.append((b"content-type", feed.content_type.encode()))
        if all(name != b"cache-control" for name, _ in headers):
            headers.append((b"cache-control", b"no-cache, private"))
        await send({"type": "http.response.start", "status": feed.status, "headers": headers})
        loop = asyncio.get_running_loop()
        gone, sending = loop.create_task(_until_gone(receive)), loop.create_task(_send_all(feed, send))
        self.feeds.add(gone)
        try:
            await asyncio.wait((gone, sending), return_when=asyncio.FIRST_COMPLETED)
            if not sending.done() or sending.exception() is None:
                sending.cancel()
                await asyncio.wait((sending,))
                await send({"type": "http.response.body", "body": b""})
        finally:
            self.feeds.discard(gone)
            gone.cancel()
            sending.cancel()

    async def _socket(self, call: Call, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve exec and attach. Rejections are sent as a Status before the upgrade."""
        await receive()
        protocol = next((each for each in PROTOCOLS if each in scope["subprotocols"]), "")
        backend = self.server.api_services.backend_at(call.path)
        answer: Answer | None = None
        try:
            self.wake()
            if backend is not None:
                self.admit(call)
                answer = await forward_socket(call, backend, self.server, scope["subprotocols"], receive, send)
                if answer is None:
                    self._audit_answer(call, 101)
                    return
            else:
                is_translated = protocol == PROTOCOLS[0] and "kubesim.spdy" not in scope
                options = await self._settled(partial(self._connected, is_translated=is_translated or not protocol), call)
                if not protocol:
                    raise ApiError(403, "Forbidden", f"no protocol is known among {scope['subprotocols']}; expected one of {PROTOCOLS}")
        except ApiError as error:
            answer = self.refusal(call, error)
        if answer is not None:
            self._audit_answer(call, answer.status, answer.body)
            headers = [(b"content-type", answer.content_type.encode()), (b"content-length", b"%d" % len(answer.body))]
            await send({"type": "websocket.http.response.start", "status": answer.status, "headers": headers})
            await send({"type": "websocket.http.response.body", "body": answer.body})
            return
        self._audit_start(call)
        await send({"type": "websocket.accept", "subprotocol": protocol})
        await self.channels.serve(call, options, receive, send)
        self._audit_answer(call, 101)

    def _connected(self, call: Call, is_translated: bool) -> dict[str, Any]:
        """Admit a connection to a container and return its options. Raises ApiError, Suspended."""
        self.admit(call)
        if call.target.subresource not in CONNECTIONS:
            raise no_forwarding()
        call.route = self.routes.resolve(call.target, call.method)
        options = connected(self.server, call)
        if call.target.subresource not in ("exec", "attach"):
            raise no_forwarding()
        self.channels.check(call, options, is_translated)
        return options

    # -- watches --

    def _watch(self, call: Call) -> Stream:
        resource, view = self.operations.resource_of(call)
        form = call.form
        if form.media == media.YAML:
            raise media.not_acceptable(STREAMED)
        include = call.query.get("includeObject", "")
        if form.transform == media.TABLE:
            check_include(include)
        encode = EventEncoder(self.encoder, resource.kind, form, include, view, lambda: self.server.kernel.now_ns)
        options = dict(call.query)
        if call.target.name and "fieldSelector" not in options:
            options["fieldSelector"] = f"metadata.name={call.target.name}"
        elif view is not None:
            options["fieldSelector"] = view.field_selector(options.get("fieldSelector", ""))
        stream = Stream(self.server, resource, call.target.namespace if resource.namespaced else "", options, encode, call.read_at)
        stream.gap_seconds = self.deletion_gap_seconds
        if isinstance(view, Converted):
            stream.convert(view)
        if self.faults is not None:
            stream.meet(self.faults.on_watch(attempt_of(call)))
        return stream

    async def _stream(self, call: Call, stream: Stream, receive: Receive, send: Send) -> None:
        content_type = call.form.media if call.form.media == media.JSON else f"{call.form.media};stream=watch"
        headers = [(b"content-type", content_type.encode()), (b"cache-control", b"no-cache, private")]
        for name, value in warning_headers(call.warnings):
            headers.append((name.lower().encode("latin-1"), value.encode("utf-8")))
        loop = asyncio.get_running_loop()
        timeout_text = call.query.get("timeoutSeconds", "")
        timeout = (float(timeout_text) if timeout_text.isdecimal() else 0) or TIMEOUT_SECONDS_MIN
        deadline = loop.time() + timeout
        if not isinstance(loop, SteppedLoop):  # an operator's loop follows the operator's clock
            stream.end_after(timeout)
        gone = loop.create_task(self._until_gone(receive, stream))
        self.streams[stream] = call
        try:
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            next_bookmark = loop.time() + BOOKMARK_SECONDS
            await self._send_events(stream.take(), send)
            while not stream.is_over and not gone.done() and not self.is_stopping:
                now = loop.time()
                if now >= deadline:
                    break
                if await stream.wait(min(deadline, next_bookmark) - now):
                    data = stream.take()
                elif loop.time() >= next_bookmark:
                    next_bookmark = loop.time() + BOOKMARK_SECONDS
                    data = stream.bookmark()
                else:
                    continue
                if self._is_redefined(call):
                    break
                if data and not gone.done():
                    await self._send_events(data, send)
            if not gone.done():
                await send({"type": "http.response.body", "body": b""})
        except OSError:  # the log cannot be written; the client resumes from the last event that it got
            await send({"type": "http.response.body", "body": b""})
        finally:
            self.streams.pop(stream, None)
            stream.close()
            gone.cancel()

    def _is_redefined(self, call: Call) -> bool:
        """Whether the CRD that a watch converts with has changed. As in upstream, the watch then ends and the client resumes."""
        route = call.route
        if route is None or route.view is None or "definition" not in route.row:
            return False
        current = self.routes.find(route.group, route.version, route.plural)
        return current is not None and current.view is not route.view

    async def _until_gone(self, receive: Receive, stream: Stream) -> None:
        await _until_gone(receive)
        stream.wake()

    def stop(self) -> None:
        """End all streams. Later requests are still served."""
        self.is_stopping = True
        for stream in list(self.streams):
            stream.wake()
        for feed in self.feeds:
            feed.cancel()


async def _until_gone(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


async def _send_all(feed: Feed, send: Send) -> None:
    async for data in feed.chunks:
        if data:
            await send({"type": "http.response.body", "body": data, "more_body": True})


__all__ = ["App"]
