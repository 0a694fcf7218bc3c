"""Delivers the apiserver's webhook calls to the webhook servers of a kopf operator that runs in this interpreter.

The calls use TLS and HTTP, but over a socket pair and on the operator's event loop. They therefore take no virtual time, need no DNS
lookup, and cannot reach another test's operator on the same port.

The operator runs only when the simulation gives it a *round*, which lasts until the operator is idle or waits for the cluster. Its own API
requests go through its *gateway*, an HTTP server for the cluster's API that also runs only on demand.
"""

import asyncio
import socket
import ssl
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from kubesim.apiserver.outbound import DEADLINE, Done, OutboundRequest, Reply
from kubesim.apiserver.server import ApiServer
from kubesim.process.process_loop import ProcessLoop
from kubesim.server.apiserver.outbound.chain import OutboundInterceptor
from kubesim.server.apiserver.outbound.dialer import Connection, DialRefused
from kubesim.server.apiserver.outbound.hooks import post, prepare
from kubesim.server.operators.kopf_runtime import KopfRuntime

if TYPE_CHECKING:
    from kubesim.server.operators.kopf_operator import KopfOperator


class OperatorWebhooks(OutboundInterceptor):
    """Handles the webhook calls that are addressed to a port of the operator.

    All other calls are passed on to ``self.others``, the webhook client that the apiserver used before this one was installed.
    """

    def __init__(self, server: ApiServer, operator: "KopfOperator") -> None:
        super().__init__(server)
        self._operator = operator

    def _operator_port(self, request: OutboundRequest) -> int | None:
        """Return the port of the operator that ``request`` is addressed to, or None."""
        runtime = self._operator.runtime
        if runtime is None or runtime.is_dead or not runtime.listeners:
            return None
        if self.others.knows(request):  # a registered Python function serves this webhook
            return None
        ports = [urlsplit(request.url).port or 443]
        if request.service is not None:
            namespace, name, service_port = request.service[:3]
            service = self._server.peek("services", namespace, name) or {"spec": {}}
            ports = [each.get("targetPort") for each in service["spec"].get("ports", ()) if each["port"] == service_port]
        return next((port for port in ports if port in runtime.listeners), None)

    def ask(self, request: OutboundRequest) -> Reply | None:
        """Send ``request``, run the operator until it has replied, and return the reply.

        Return None if waiting here would keep the operator's own requests from being served. The caller must then use ``ask_later``.
        """
        port, operator = self._operator_port(request), self._operator
        if port is None or operator.runtime is None:
            return self.others.ask(request)
        # Waiting is impossible if the operator or its gateway is running already, or if the gateway is handling a request of an operator
        # that is not in lockstep, which means that the cluster's clock does not wait for it.
        if (
            operator.runtime.is_in_round
            or operator.gateway.loop.is_running()
            or (operator.gateway.app.is_handling and not operator.is_in_lockstep)
        ):
            return None
        runtime = operator.runtime
        replies: list[Reply] = []
        end_ns = runtime.clock.now_ns() + request.timeout_ns
        self._send(runtime, request, port, replies.append)
        # Alternate between the gateway and the operator. Give up if the operator restarts, exits, hangs or is paused, or on a timeout.
        while not replies and operator.runtime is runtime and operator.gateway.is_open and runtime.exit is None:
            operator.gateway.release()  # serves the operator's waiting API requests
            if not operator.run_round(runtime) or runtime.main.is_running or runtime.is_suspended:
                break
            if not replies and not operator.gateway.waiting:
                if runtime.clock.now_ns() >= end_ns:
                    break
                runtime.skip_to_next_timer(end_ns)
        return replies[0] if replies else Reply(failure=DEADLINE)

    def ask_later(self, request: OutboundRequest, done: Done) -> None:
        """Send ``request`` without waiting. ``done`` gets the reply, or a failure once the request's timeout has passed."""
        port, operator = self._operator_port(request), self._operator
        if port is None or operator.runtime is None:
            self.others.ask_later(request, done)
            return
        pending = [done]  # emptied by the reply or the timeout, whichever comes first, so that ``done`` is called once

        def finish(reply: Reply) -> None:
            if pending:
                operator.kernel.cancel(timer)
                pending.pop()(reply)
                operator.wakeup.set()

        # The timeout is a timer of the simulation, because the operator's loop runs no timers while a handler blocks it.
        timer = operator.kernel.after(request.timeout_ns, finish, Reply(failure=DEADLINE))
        self._send(operator.runtime, request, port, lambda reply: operator.gateway.loop.call_soon_threadsafe(finish, reply))

    def _send(self, runtime: KopfRuntime, request: OutboundRequest, port: int, done: Done) -> None:
        async def call() -> None:
            dial = partial(_connect, runtime.loop, port)
            done(await post(request, lambda: prepare(request, ("", port), dial, checks_time=False)))

        runtime.loop.call_soon_threadsafe(lambda: runtime.loop.spawn(call()))
        self._operator.wakeup.set()


async def _connect(
    loop: ProcessLoop, operator_port: int, host: str, port: int, context: ssl.SSLContext | None, name: str | None
) -> Connection:
    if host or port != operator_port:
        raise DialRefused(f"dial tcp {host}:{port}: an operator's webhook may redirect only to itself")
    client_socket, server_socket = socket.socketpair()
    factory, server_context = loop.runtime.listeners[port]
    accepted = loop.spawn(loop.connect_accepted_socket(factory, server_socket, ssl=server_context))
    # Mark the exception as retrieved. The client side reports a failed handshake.
    accepted.add_done_callback(lambda task: task.cancelled() or task.exception())
    return await asyncio.open_connection(sock=client_socket, ssl=context, server_hostname=name)
