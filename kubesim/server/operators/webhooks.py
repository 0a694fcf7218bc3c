"""The apiserver's calls to the webhook servers of a kopf operator.

They go through TLS and HTTP, but over a socket pair and on the operator's own loop. So they take none of the cluster's time, need no
name to resolve, and cannot reach another test's operator on the same port.
"""

import asyncio
import socket
import ssl
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from kubesim.apiserver.outside import DEADLINE, Done, Question, Reply
from kubesim.apiserver.server import ApiServer
from kubesim.process.process_loop import ProcessLoop
from kubesim.server.apiserver.outbound.chain import Interposed
from kubesim.server.apiserver.outbound.dialer import Connection, Refused
from kubesim.server.apiserver.outbound.hooks import post, prepare
from kubesim.server.operators.kopf_runtime import KopfRuntime

if TYPE_CHECKING:
    from kubesim.server.operators.kopf_operator import KopfOperator


class OperatorWebhooks(Interposed):
    """Answers the calls that are for a port of the operator."""

    def __init__(self, server: ApiServer, operator: "KopfOperator") -> None:
        super().__init__(server)
        self._operator = operator

    def _port(self, question: Question) -> int | None:
        """The operator's port that a question is for."""
        runtime = self._operator.runtime
        if runtime is None or runtime.is_dead or not runtime.listeners or self.others.knows(question):
            return None
        ports = [urlsplit(question.url).port or 443]
        if question.service is not None:
            service = self._server.peek("services", *question.service[:2]) or {"spec": {}}
            ports = [each.get("targetPort") for each in service["spec"].get("ports", ()) if each["port"] == question.service[2]]
        return next((port for port in ports if port in runtime.listeners), None)

    def ask(self, question: Question) -> Reply | None:
        """Run the operator until it has answered. None if waiting here would keep the operator's own requests from being served."""
        port, operator = self._port(question), self._operator
        if port is None or operator.runtime is None:
            return self.others.ask(question)
        if (
            operator.runtime.is_in_round
            or operator.gateway.loop.is_running()
            or (operator.gateway.app.is_handling and not operator.is_in_step)
        ):
            return None
        runtime = operator.runtime
        replies: list[Reply] = []
        end_ns = runtime.clock.now_ns() + question.timeout_ns
        self._send(runtime, question, port, replies.append)
        while not replies and operator.runtime is runtime and operator.gateway.is_open and runtime.exit is None:
            operator.gateway.release()
            if not operator.run_round(runtime) or runtime.main.is_running or runtime.is_suspended:
                break
            if not replies and not operator.gateway.waiting:
                if runtime.clock.now_ns() >= end_ns:
                    break
                runtime.skip_to_next_timer(end_ns)
        return replies[0] if replies else Reply(failure=DEADLINE)

    def ask_later(self, question: Question, done: Done) -> None:
        """Post the question; ``done`` gets the answer within its timeout."""
        port, operator = self._port(question), self._operator
        if port is None or operator.runtime is None:
            self.others.ask_later(question, done)
            return
        pending = [done]

        def finish(reply: Reply) -> None:
            if pending:
                operator.kernel.cancel(timer)
                pending.pop()(reply)
                operator.wakeup.set()

        timer = operator.kernel.after(question.timeout_ns, finish, Reply(failure=DEADLINE))  # a blocked loop runs no timers
        self._send(operator.runtime, question, port, lambda reply: operator.gateway.loop.call_soon_threadsafe(finish, reply))

    def _send(self, runtime: KopfRuntime, question: Question, port: int, done: Done) -> None:
        async def call() -> None:
            dial = partial(_connect, runtime.loop, port)
            done(await post(question, lambda: prepare(question, ("", port), dial, checks_time=False)))

        runtime.loop.call_soon_threadsafe(lambda: runtime.loop.spawn(call()))
        self._operator.wakeup.set()


async def _connect(loop: ProcessLoop, own_port: int, host: str, port: int, context: ssl.SSLContext | None, name: str | None) -> Connection:
    if host or port != own_port:
        raise Refused(f"dial tcp {host}:{port}: an operator's webhook may redirect only to itself")
    near, far = socket.socketpair()
    factory, server_context = loop.runtime.listeners[port]
    accepted = loop.spawn(loop.connect_accepted_socket(factory, far, ssl=server_context))
    accepted.add_done_callback(lambda task: task.cancelled() or task.exception())  # the client reports a failed handshake
    return await asyncio.open_connection(sock=near, ssl=context, server_hostname=name)
