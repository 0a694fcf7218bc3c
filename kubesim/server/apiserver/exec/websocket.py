"""Accept or refuse the upgrade of a request to a WebSocket. Watches and logs over WebSockets are handled elsewhere."""

from functools import partial
from typing import TYPE_CHECKING, Any

from kubesim.api.errors import ApiError
from kubesim.faults.api import EXEC
from kubesim.faults.interceptor import Hit
from kubesim.server.apiserver.admitting import CONNECTIONS, admit_connection
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.exec.streams import PROTOCOLS, no_forwarding
from kubesim.server.apiserver.faults import request_info_of
from kubesim.server.apiserver.outbound.forwarding import forward_socket
from kubesim.server.apiserver.responses import DroppedConnection, Receive, Response, Send

if TYPE_CHECKING:
    from kubesim.server.apiserver.app import App, Scope


async def serve_websocket(app: "App", call: Call, scope: "Scope", receive: Receive, send: Send) -> None:
    """Serve exec or attach, or proxy the WebSocket to an aggregated API. A rejection is sent as a Status in place of the upgrade."""
    await receive()  # the "websocket.connect" message
    protocol = next((each for each in PROTOCOLS if each in scope["subprotocols"]), "")
    backend = app.server.api_services.backend_at(call.path)
    response: Response | None = None
    hit = Hit()
    try:
        app.wake()
        if backend is not None:
            app.admit(call)
            response = await forward_socket(call, backend, app.server, scope["subprotocols"], receive, send)
            if response is None:
                app.audit_response(call, 101)
                return
        else:
            # Upstream's apiserver terminates v5 WebSockets itself ("translates" them), and passes other protocols to the kubelet.
            # "kubesim.spdy" marks a SPDY connection that is presented to this application as a WebSocket.
            is_translated = protocol == PROTOCOLS[0] and "kubesim.spdy" not in scope
            # An unknown protocol counts as translated too. That skips the check for a running container, and it is refused below.
            admit = partial(_admit_container_connection, app, is_translated=is_translated or not protocol)
            options = await app.run_until_complete(admit, call)
            if not protocol:
                raise ApiError(403, "Forbidden", f"no protocol is known among {scope['subprotocols']}; expected one of {PROTOCOLS}")
            hit = await _apply_exec_faults(app, call)
    except ApiError as error:
        response = app.error_response(call, error)
    if response is not None:
        app.audit_response(call, response.status, response.body)
        headers = [(b"content-type", response.content_type.encode()), (b"content-length", b"%d" % len(response.body))]
        await send({"type": "websocket.http.response.start", "status": response.status, "headers": headers})
        await send({"type": "websocket.http.response.body", "body": response.body})
        return
    app.audit_start(call)
    if not hit.loses_request:
        await send({"type": "websocket.accept", "subprotocol": protocol})
        await app.streaming.serve(call, options, protocol, receive, _discard if hit.loses_response else send)
    if hit.loses_request or hit.loses_response:
        DroppedConnection(scope.get("kubesim.abort")).abort()
    app.audit_response(call, 101)


async def _apply_exec_faults(app: "App", call: Call) -> Hit:
    """Return the effect of the injected faults on an exec request, after their delay. Raises ApiError."""
    if app.faults is None or call.target.subresource != "exec":
        return Hit()
    hit = app.faults.hit(request_info_of(call)._replace(verb=EXEC))
    if hit.delay_ns:
        await app.sleep_on_cluster_clock(hit.delay_ns)
    if hit.error is not None:
        raise hit.error
    return hit


def _admit_container_connection(app: "App", call: Call, is_translated: bool) -> dict[str, Any]:
    """Admit a connection to a container and return its options. Raises ApiError, Suspended."""
    app.admit(call)
    if call.target.subresource not in CONNECTIONS:
        raise no_forwarding()
    call.route = app.routes.resolve(call.target, call.method)
    options = admit_connection(app.server, call)
    if call.target.subresource not in ("exec", "attach"):
        raise no_forwarding()
    app.streaming.check(call, options, is_translated)
    return options


async def _discard(message: object) -> None:
    pass
