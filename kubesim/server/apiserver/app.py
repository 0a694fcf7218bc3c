"""The ASGI application of the API server. Every HTTP and WebSocket request enters here.

``App`` wraps the request in a ``Call``, authenticates, authorizes and routes it, and passes it to a handler. It then sends the handler's
result: a complete response, a watch, or a streaming response such as a log.

Handlers are synchronous. One that must wait for a webhook or an external etcd raises ``Suspended``, and is run again from the start when
the result has arrived (see ``Call.run_once``).

Upstream: apiserver/pkg/server/config.go (DefaultBuildHandlerChain) and endpoints/installer.go.
"""

import asyncio
import time
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, MutableMapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from kubesim.api import resource_metrics
from kubesim.api.errors import ApiError, bad_request, too_large
from kubesim.api.field import quote
from kubesim.api.limits import BODY_BYTES_MAX
from kubesim.api.problems import Problem
from kubesim.apiserver.registry import no_such_resource
from kubesim.apiserver.requests import Suspended
from kubesim.apiserver.server import ApiServer
from kubesim.errors import is_quit
from kubesim.faults.interceptor import Faults, RequestInfo, too_old
from kubesim.hosting.threads.loop import SteppedLoop
from kubesim.kernel.time import parse_go_duration
from kubesim.kubelet.kubelets import Kubelets
from kubesim.server.apiserver.admitting import admit_connection
from kubesim.server.apiserver.audit import Audit
from kubesim.server.apiserver.auth.authorization import authorize, impersonate
from kubesim.server.apiserver.auth.issuer import Issuer
from kubesim.server.apiserver.auth.rbac import AlwaysAllow, Attributes, Rbac
from kubesim.server.apiserver.auth.reviews import Reviews
from kubesim.server.apiserver.auth.users import Authenticator
from kubesim.server.apiserver.auto_time import AutoTime, Progress
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.control import PREFIX as CONTROL_PREFIX
from kubesim.server.apiserver.control import Control
from kubesim.server.apiserver.discovery.aggregated_openapi import fetch_backend_documents
from kubesim.server.apiserver.discovery.openapi import OpenApi
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.apiserver.encoding import media
from kubesim.server.apiserver.encoding.encoder import Encoder
from kubesim.server.apiserver.encoding.warning_headers import warning_headers
from kubesim.server.apiserver.exec.containers import Containers
from kubesim.server.apiserver.exec.streams import SUBRESOURCES, StreamingSubresources
from kubesim.server.apiserver.exec.websocket import serve_websocket
from kubesim.server.apiserver.faults import request_info_of
from kubesim.server.apiserver.health import ETCD_CHECKS
from kubesim.server.apiserver.metrics import RequestMetrics, labels_of, metrics_text
from kubesim.server.apiserver.operations import Operations
from kubesim.server.apiserver.outbound.forwarding import forward
from kubesim.server.apiserver.pages import NonResourceHandler, version_document
from kubesim.server.apiserver.responses import (
    DroppedConnection,
    Receive,
    Response,
    Send,
    StreamingResponse,
    text_response,
    wait_for_disconnect,
)
from kubesim.server.apiserver.socket_stream import SocketStream
from kubesim.server.apiserver.storage.journal import Journal
from kubesim.server.apiserver.storage.remote import ExternalEtcd
from kubesim.server.apiserver.watch_server import WatchServer
from kubesim.server.apiserver.watching import WatchStream

Scope = MutableMapping[str, Any]

READ_METHODS = ("GET", "HEAD")
FUTURE_VERSION_WAIT_SECONDS = 3.0  # how long a read waits for a future resourceVersion
OUTAGE = "an injected fault has stopped the apiserver or etcd"
DEPRECATION_WARNINGS = {  # every request for these kinds gets a Warning header
    ("", "v1", "componentstatuses"): "v1 ComponentStatus is deprecated in v1.19+",
    ("", "v1", "endpoints"): "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
}
NO_METRICS_SERVER = "a client got 404, because this API is not installed; apply the manifests of metrics-server (components.yaml)"


class App:
    """The ASGI application. The code that builds it must also call ``add_handlers``.

    ``wake`` lets the simulation's event loop (the kernel) catch up with its clock and run the events that are due. It is called before each
    request is handled, and after each wait.
    """

    def __init__(
        self, server: ApiServer, wake: Callable[[], object], routes: Routes, authenticator: Authenticator, authorizer: Rbac | AlwaysAllow
    ) -> None:
        self.server = server
        self.wake = wake
        self.routes = routes
        self.authenticator = authenticator
        self.authorizer = authorizer
        self.pages: NonResourceHandler  # handles non-resource URLs, such as /version and discovery
        self.reviews: Reviews  # handles access reviews and tokens
        containers = Containers(server, kubelets=None)
        self.streaming = StreamingSubresources(containers, self)  # handles logs, exec and attach
        self.encoder = Encoder(server.registry.by_type)
        server.audit.append(self.encoder.invalidate)  # ``server.audit`` is not the audit log, but the callbacks for each write
        self.operations = Operations(server, self.encoder, authorizer)
        self.requests = RequestMetrics()  # request counts and latencies, for /metrics
        self.watches = WatchServer(server, self.operations, self.encoder, lambda: self.is_stopping)
        self.streams = self.watches.streams  # the open watches
        # One task for each streaming response, which waits for the client to disconnect. Cancelling the task ends the response.
        self.disconnect_tasks: set[asyncio.Task[None]] = set()
        self.journal: Journal | None = None  # the write-ahead log, if there is a data directory
        self.remote: ExternalEtcd | None = None  # set when using an external etcd
        self.refresh: Callable[[], Awaitable[None]] | None = None  # set with a control plane on simulated hosts
        self.failing_host_checks: Callable[[], dict[str, str]] = dict  # the health checks that those hosts fail
        self.has_outage: Callable[[], bool] = lambda: False  # whether a fault has stopped the only apiserver, or its etcd
        self.faults: Faults | None = None  # the injected API faults
        # Called with the outcome of each resource request that was handled, but only while ``faults.has_faults_or_observers``.
        self.on_response: Callable[[RequestInfo, ApiError | None], object] = lambda request_info, error: None
        self.on_forbidden: Callable[[Attributes], object] = lambda attributes: None
        self.auto_time: AutoTime | None = None  # set by ``kubesim serve``, whatever the mode of its clock is
        self.control: Control | None = None  # handles the test endpoints under /kubesim/
        self.audit: Audit | None = None  # the audit log, if enabled; ``call.audit`` is one request's record in it
        self.startup_warnings: list[str] = []  # sent with the first resource request
        self._kubelets: Kubelets | None = None
        self.is_stopping = False
        self.is_handling = False  # True while a handler runs, so that a webhook call can be suspended instead of blocking the loop

    def add_handlers(self, issuer: Issuer, kubelets: Kubelets | None, server_address: str = "") -> None:
        """Serve non-resource URLs, reviews and the containers of ``kubelets``."""
        routes, encoder = self.routes, self.encoder
        self._kubelets = kubelets
        self.streaming = StreamingSubresources(Containers(self.server, kubelets, issuer), self)
        self.pages = NonResourceHandler(routes, encoder, server_address, self.failing_checks, self.metrics, OpenApi(routes), issuer)
        self.reviews = Reviews(self.server, encoder, self.authenticator, self.authorizer, issuer)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        call = self._make_call(scope)
        auto_time = self._auto_time_of_request()
        if auto_time is not None and auto_time.is_on:
            await auto_time.before(call)
            call.moves_clock = True
        if self.refresh is not None:
            await self.refresh()
        if scope["type"] == "websocket":
            if not (call.is_watch or call.target.subresource == "log") or self.server.api_services.backend_at(call.path) is not None:
                await serve_websocket(self, call, scope, receive, send)
                return
            socket = SocketStream(receive, send, scope["subprotocols"], call.is_watch)
            receive, send = socket.receive, socket.send
        outcome: Response | WatchStream | StreamingResponse | DroppedConnection
        try:
            call.body = await self._read_body(call, receive)
            self.wake()
            if self.control is not None and call.path.startswith(CONTROL_PREFIX):
                self.admit(call)
                outcome = await self.control.respond(call)
            elif self.faults is not None and self.faults.has_faults_or_observers and call.target.is_resource:
                outcome = await self._handle_with_faults(call, scope)
            else:
                outcome = await self._handle(call)
        except ApiError as error:
            outcome = self.error_response(call, error)
        except Exception as error:
            if is_quit(error) and self.faults is not None and self.faults.effects is not None:  # in a webhook function
                self.faults.effects.fail(error)
            traceback.print_exception(error)
            outcome = self.error_response(call, ApiError(500, "InternalError", f"Internal error occurred: {error}"))
        if self.streams and call.method not in READ_METHODS:
            await self.watches.send_first()
        if self.journal is not None and not isinstance(outcome, WatchStream):
            outcome = await self._wait_until_durable(self.journal, call, outcome)
        if isinstance(outcome, DroppedConnection):
            outcome.abort()
        elif isinstance(outcome, Response):
            self.audit_response(call, outcome.status, outcome.body)
            if self.watches.deletion_gap_seconds and call.method == "DELETE" and "/pods/" in call.path:
                # Watches delay each Pod's DELETED event, so delay the response too, as upstream's second write does. Otherwise a client
                # could delete Pods faster than their events are sent, and Pod watches would fall behind all others.
                await asyncio.sleep(self.watches.deletion_gap_seconds)
            if auto_time is not None:
                auto_time.note_activity()
            await self._send(call, outcome, send)
        else:
            if isinstance(outcome, WatchStream) or call.is_watch or call.target.subresource in SUBRESOURCES:
                self.audit_start(call)
            try:
                if isinstance(outcome, WatchStream):
                    with self.waiting(outcome.progress):
                        await self.watches.serve(call, outcome, receive, send, self.journal)
                else:
                    await self._send_streaming_response(call, outcome, receive, send)
            finally:
                status = 200 if isinstance(outcome, WatchStream) else outcome.status
                self.audit_response(call, status)
                self.requests.add(call, status, time.perf_counter() - call.start)

    async def _wait_until_durable(
        self, journal: Journal, call: Call, outcome: Response | StreamingResponse | DroppedConnection
    ) -> Response | StreamingResponse | DroppedConnection:
        """Delay a response until all writes that it could reveal are on disk. Error responses can reveal writes too."""
        try:
            if call.method not in READ_METHODS and call.path.startswith(CONTROL_PREFIX):  # it may have advanced the clock: log that too
                await journal.durable()
            elif call.method not in READ_METHODS or call.target.is_resource:
                await journal.durable(self.server.store.revision)
        except OSError as error:
            if isinstance(outcome, StreamingResponse):
                return outcome  # a log or a proxied response, which has no resourceVersion
            message = f"Internal error occurred: cannot write the log: {error.strerror}"
            return self.error_response(call, ApiError(500, "InternalError", message))
        return outcome

    def audit_start(self, call: Call) -> None:
        """Write to the audit log that a long-running response has begun."""
        if self.audit is not None and call.audit is not None:
            self.audit.started(call, call.audit)

    def audit_response(self, call: Call, status: int, body: bytes = b"") -> None:
        """Write to the audit log that a response is complete."""
        if self.audit is not None:
            self.audit.complete(call, call.audit or self.audit.received(call), status, body)

    async def _dispatch(self, call: Call) -> Response | WatchStream | StreamingResponse:
        """Forward a request to an aggregated API server if one serves its path, and otherwise handle it here. Raises ApiError."""
        if call.query.get("timeout"):
            _check_timeout(call)
        if call.target.is_resource and self.has_outage():
            raise ApiError(503, "ServiceUnavailable", OUTAGE)
        services = self.server.api_services
        if services.backends:
            backend = services.backend_at(call.path.removeprefix("/openapi/v3"))
            if backend is not None:
                self.admit(call)
                return await forward(call, backend, self.server)
            if call.path.startswith("/openapi/"):
                self.pages.openapi.add(await fetch_backend_documents(services.backends, self.server.outbound_client))
        if self.remote is not None and call.method in READ_METHODS and call.target.is_resource:
            await self.remote.wait_until_fresh(call.query.get("resourceVersion", ""))
            self.wake()
        return await self.run_until_complete(self.handle, call)

    async def run_until_complete[T](self, function: Callable[[Call], T], call: Call) -> T:
        """Return ``function(call)``. Whenever it raises ``Suspended``, await the result and call it again. Raises ApiError."""
        while True:
            self.is_handling = True
            try:
                return function(call)
            except Suspended as suspension:
                resumed: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
                suspension.then(resumed.set_result)
            finally:
                self.is_handling = False
            call.restart_with(await resumed)
            self.wake()

    def _make_call(self, scope: Scope) -> Call:
        """Build a ``Call`` from an ASGI scope. The ``kubesim.*`` keys are added by ``protocol.py``."""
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

    async def _handle(self, call: Call) -> Response | WatchStream | StreamingResponse:
        """Handle a request. A read of a resourceVersion that does not exist yet is retried once, after a delay. Raises ApiError."""
        try:
            return await self._dispatch(call)
        except ApiError as error:
            # A future resourceVersion gives a 504 with causes. Do not retry any other 504: a write that timed out may have been committed.
            if error.code != 504 or call.method not in READ_METHODS or not error.details.get("causes"):
                raise
        await asyncio.sleep(FUTURE_VERSION_WAIT_SECONDS)
        self.wake()
        call.reset_results()
        return await self._dispatch(call)

    async def _handle_with_faults(self, call: Call, scope: Scope) -> Response | WatchStream | StreamingResponse | DroppedConnection:
        """Handle a request under the injected faults that match it. They may delay it, fail it or drop its connection."""
        assert self.faults is not None
        self.admit(call)
        request_info = request_info_of(call)
        fault_effects = self.faults.hit(request_info)  # what the matching faults do to this request
        if fault_effects.delay_ns:
            await self.sleep_on_cluster_clock(fault_effects.delay_ns)
        if fault_effects.loses_request:  # the connection drops before the request is handled
            return DroppedConnection(scope.get("kubesim.abort"))
        if fault_effects.error is not None:
            raise fault_effects.error
        # The revision that a stale read sees, or 0. A server with a replica may lag even more than the fault asks for.
        call.stale_read_revision = min(fault_effects.stale_read_revision, self.server.store.revision)
        try:
            outcome = await self._handle(call)
        except ApiError as error:
            self.on_response(request_info, error)
            raise
        self.on_response(request_info, None)
        if fault_effects.is_expired and isinstance(outcome, WatchStream):
            outcome.expire(too_old())
        return DroppedConnection(scope.get("kubesim.abort")) if fault_effects.loses_response else outcome

    async def sleep_on_cluster_clock(self, delay_ns: int) -> None:
        """Delay a request by a span of virtual time."""
        elapsed = asyncio.Event()
        self.server.kernel.after(delay_ns, elapsed.set)
        self.wake()
        with self.waiting(elapsed.is_set):
            await elapsed.wait()

    def waiting(self, progress: Progress) -> AbstractContextManager[None]:
        """Return the context in which a client waits for the result of ``progress`` to change."""
        auto_time = self._auto_time_of_request()
        return nullcontext() if auto_time is None else auto_time.waiting(progress)

    def _auto_time_of_request(self) -> AutoTime | None:
        """Return None for a program that runs in virtual time. Its requests are served inside events, and so cannot move the clock."""
        return None if self.auto_time is None or isinstance(asyncio.get_running_loop(), SteppedLoop) else self.auto_time

    def admit(self, call: Call) -> None:
        """Authenticate a request, apply impersonation, start its audit record and authorize it. Raises ApiError.

        Despite the name, this runs no admission control.
        """
        call.user = call.authenticated = self.authenticator.authenticate(call.headers.get("authorization", ""), call.certificate, call.warn)
        impersonate(call, self.authorizer)
        if self.audit is not None and call.audit is None:
            call.audit = self.audit.received(call)
        authorize(call, self.authorizer, self.on_forbidden)

    def handle(self, call: Call) -> Response | WatchStream | StreamingResponse:
        """Authenticate, authorize and route a request whose body has been read, and run its handler. Raises ApiError, Suspended."""
        self.admit(call)
        target = call.target
        if not target.is_resource:
            response = self.pages.respond(call)
            if response is None:
                return self._not_found(call)
            return response
        if call.route is None:  # a request that has waited keeps its route, even if its CRD has gone meanwhile
            if not self.routes.has_group(target.group):
                return self._not_found(call)
            # A group with custom resources that lacks this version, resource or scope gives a text response instead of a Status.
            if "." in target.group and self.routes.is_plain_404(target):
                return text_response("404 page not found\n", 404)
            call.route = self.routes.resolve(target, call.method)
        # Upstream's HTTP router (go-restful) rejects an Accept header without a supported media type before any handler runs.
        if not media.passes_router_check(call.headers.get("accept", "")) and target.subresource != "log":
            raise media.not_acceptable_to_router()
        object_media_types = media.WITHOUT_PROTOBUF if call.route.is_custom else ()
        fmt = media.negotiate(call.headers.get("accept", ""), object_media_types=object_media_types)
        if fmt is None:
            raise media.not_acceptable()
        call.response_format = fmt
        while self.startup_warnings:
            call.warn(self.startup_warnings.pop(0))
        # ``route.row`` is the resource's entry in the discovery data.
        deprecation = call.route.row.get("deprecation") or DEPRECATION_WARNINGS.get((target.group, target.version, target.resource))
        if deprecation is not None:
            call.warn(deprecation)
        response = self.reviews.respond(call)
        if response is not None:
            return response
        if target.resource == "componentstatuses" and not target.group:
            return self.operations.component_statuses(call)
        if target.verb == "watch" and not target.subresource:
            return self.watches.open(call, self.faults)
        if target.subresource in SUBRESOURCES:
            if target.subresource == "log":
                return self.streaming.log(call)
            admit_connection(self.server, call)
            raise self.streaming.error_without_upgrade(call)
        return self.operations.execute(call)

    def _not_found(self, call: Call) -> Response:
        """Report an unknown path: raise a 404 ApiError if it is under a served API group, and otherwise return a plain-text 404."""
        parts = call.path.strip("/").split("/")
        if parts[0] == "api" or (parts[0] == "apis" and len(parts) > 1 and self.routes.has_group(parts[1])):
            raise no_such_resource()
        if parts[:2] == ["apis", resource_metrics.GROUP] and self._kubelets is not None:  # a client may take the 404 for a usage of 0
            self._kubelets.warn_once((resource_metrics.GROUP,), Problem(resource_metrics.GROUP, NO_METRICS_SERVER))
        return text_response("404 page not found\n", 404)

    # -- responses --

    def error_response(self, call: Call, error: ApiError) -> Response:
        """Build the response for an error: a Status in the encoding that the client accepts."""
        fmt = media.negotiate(call.headers.get("accept", "")) or media.DEFAULT
        status = error.status
        token = getattr(error, "continue_token", "")
        if token:
            status["metadata"] = {"continue": token}
        headers = []
        retry = error.details.get("retryAfterSeconds")
        if retry:
            headers.append(("Retry-After", str(retry)))
        return Response(error.code, self.encoder.encode_object(status, fmt.media), fmt.media, headers)

    def failing_checks(self) -> dict[str, str]:
        """Return the name and the reason of each health check that fails now."""
        failing = {"shutdown": "process is shutting down"} if self.is_stopping else {}
        if self.journal is not None and self.journal.error is not None:
            failing |= dict.fromkeys(ETCD_CHECKS, f"cannot write the log: {self.journal.error.strerror}")
        if self.has_outage():
            failing |= dict.fromkeys(ETCD_CHECKS, OUTAGE)
        return failing | self.failing_host_checks()

    def metrics(self) -> str:
        """The metrics in Prometheus text format."""
        watches = Counter(map(labels_of, self.streams.values()))
        return metrics_text(self.server, self.requests, watches, version_document(self.routes.release))

    async def _send(self, call: Call, response: Response, send: Send) -> None:
        self.requests.add(call, response.status, time.perf_counter() - call.start)
        headers = [] if any(name == "Cache-Control" for name, _ in response.headers) else [(b"cache-control", b"no-cache, private")]
        if response.status not in (204, 304):
            headers += [(b"content-type", response.content_type.encode()), (b"content-length", b"%d" % len(response.body))]
        for name, value in (*warning_headers(call.warnings), *response.headers):
            headers.append((name.lower().encode("latin-1"), value.encode("utf-8")))
        await send({"type": "http.response.start", "status": response.status, "headers": headers})
        await send({"type": "http.response.body", "body": b"" if call.method == "HEAD" else response.body})

    async def _send_streaming_response(self, call: Call, response: StreamingResponse, receive: Receive, send: Send) -> None:
        """Stream a response until it ends, the client disconnects or the server stops. A failed stream is left unterminated."""
        headers = [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in response.headers]
        if response.content_type:
            headers.append((b"content-type", response.content_type.encode()))
        if all(name != b"cache-control" for name, _ in headers):
            headers.append((b"cache-control", b"no-cache, private"))
        await send({"type": "http.response.start", "status": response.status, "headers": headers})
        loop = asyncio.get_running_loop()
        disconnected = loop.create_task(wait_for_disconnect(receive))
        sending = loop.create_task(_send_chunks(response, send))
        self.disconnect_tasks.add(disconnected)
        try:
            await asyncio.wait((disconnected, sending), return_when=asyncio.FIRST_COMPLETED)
            if not sending.done() or sending.exception() is None:
                sending.cancel()
                await asyncio.wait((sending,))
                await send({"type": "http.response.body", "body": b""})
        finally:
            self.disconnect_tasks.discard(disconnected)
            disconnected.cancel()
            sending.cancel()

    def stop(self) -> None:
        """End all streams. Later requests are still served."""
        self.is_stopping = True
        for stream in list(self.streams):
            stream.wake()
        for task in self.disconnect_tasks:
            task.cancel()


def _check_timeout(call: Call) -> None:
    """Raise 400 unless ``timeout`` is a duration. As in upstream's filters/request_deadline.go, long-running requests ignore it."""
    text = call.query["timeout"]
    if call.target.verb != "watch" and call.target.subresource not in SUBRESOURCES:
        try:
            parse_go_duration(text)
        except ValueError:
            why = "missing unit in duration" if text.isdecimal() else "invalid duration"
            raise bad_request(f"invalid timeout specified in the request URL - time: {why} {quote(text)}") from None


async def _send_chunks(response: StreamingResponse, send: Send) -> None:
    async for data in response.chunks:
        if data:
            await send({"type": "http.response.body", "body": data, "more_body": True})


__all__ = ["App", "Receive", "Scope", "Send"]
