"""Patches for blocking sockets in a simulated process.

A socket that is connected to a simulated server on loopback waits in virtual time: the thread yields to the simulation until the socket is
ready. Any other socket blocks as usual, without yielding. Each function in ``REPLACEMENTS`` receives the calling ``ProcessThread`` and the
original function, followed by the call's arguments. ``thread.check_alive()`` raises ``Killed`` if the process has been killed, so that a
dead process cannot connect or send.
"""

import select
import socket
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any
from weakref import WeakSet

from kubesim.hosting.process.patches.redirect import Function, Replacement
from kubesim.hosting.process.thread import ProcessThread
from kubesim.hosting.process.variables import LOOPBACK

_real_poll = select.poll
# The sockets to simulated servers, by the ``runtime`` (the state of a simulated process) that opened them.
_connections: dict[object, WeakSet[socket.socket]] = {}


def _is_simulated(thread: ProcessThread, sock: socket.socket) -> bool:
    try:
        return _is_simulated_address(thread, sock.getpeername())
    except OSError:
        return False


def _is_simulated_address(thread: ProcessThread, address: Any) -> bool:
    return _is_loopback(address) and any(address[1] in server.ports for server in thread.runtime.servers)


def _is_loopback(address: Any) -> bool:
    return isinstance(address, tuple) and address[0] in (LOOPBACK, "localhost")


def _any_simulated(thread: ProcessThread, files: Iterable[Any]) -> bool:
    """Return whether any of these files or file descriptors is a socket that is connected to a simulated server."""
    for file in files:
        with suppress(OSError):  # not a socket
            sock = socket.socket(fileno=file if isinstance(file, int) else file.fileno())
            try:
                if _is_simulated(thread, sock):
                    return True
            finally:
                sock.detach()
    return False


def _wait_for_server(thread: ProcessThread, is_ready: Callable[[], object], seconds: float | None) -> bool:
    """Yield to the simulation until ``is_ready()`` is true. Return False if ``seconds`` of virtual time pass first."""
    thread.needs_server = True  # tells the simulation that a server has yet to see this thread's request
    try:
        return thread.wait_for(is_ready, seconds)
    finally:
        thread.needs_server = False


def _wait_for_socket(thread: ProcessThread, sock: socket.socket, events: int) -> None:
    poll = _real_poll()
    poll.register(sock, events)
    if not _wait_for_server(thread, partial(poll.poll, 0), sock.gettimeout()):
        raise TimeoutError("timed out")


def _connect(thread: ProcessThread, real: Function, sock: socket.socket, address: Any) -> Any:
    runtime = thread.runtime
    try:
        thread.check_alive()
        if _is_loopback(address):
            runtime.on_connect(address[1])  # a hook that is told the port before the process connects to it
    except BaseException:
        sock.close()  # callers close the socket only after an OSError, so it would leak
        raise
    if _is_simulated_address(thread, address):
        if runtime not in _connections:
            _connections[runtime] = WeakSet()
            runtime.cleanups.callback(_disconnect, runtime)
        _connections[runtime].add(sock)
        if sock.type == socket.SOCK_STREAM:
            # Nagle's algorithm holds a second write back for 40 real ms, in which the virtual clock would run to the client's timeout.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return real(sock, address)


def _disconnect(runtime: object) -> None:
    """Shut down the connections of a process that has ended. Its connection pool may live on, and would keep them open."""
    for sock in _connections.pop(runtime):
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)


def _receive(thread: ProcessThread, real: Function, sock: socket.socket, *arguments: Any, **options: Any) -> Any:
    if sock.gettimeout() != 0 and _is_simulated(thread, sock):
        _wait_for_socket(thread, sock, select.POLLIN)
    return real(sock, *arguments, **options)


def _send(thread: ProcessThread, real: Function, sock: socket.socket, data: Any, flags: int = 0) -> Any:
    thread.check_alive()
    if sock.gettimeout() == 0 or not _is_simulated(thread, sock):
        return real(sock, data, flags)
    _wait_for_socket(thread, sock, select.POLLOUT)
    return real(sock, data, flags | socket.MSG_DONTWAIT)


def _send_all(thread: ProcessThread, real: Function, sock: socket.socket, data: Any, flags: int = 0) -> None:
    thread.check_alive()
    if not _is_simulated(thread, sock):
        real(sock, data, flags)
        return
    rest = memoryview(data).cast("B")
    while rest:
        rest = rest[sock.send(rest, flags) :]


def _send_message(thread: ProcessThread, real: Function, *arguments: Any) -> Any:
    thread.check_alive()
    return real(*arguments)


def _select(thread: ProcessThread, real: Function, readers: Any, writers: Any, errors: Any, timeout: float | None = None) -> Any:
    if timeout is not None and timeout > 0 and not (readers or writers or errors):  # an idiom for sleeping
        time.sleep(timeout)
        return [], [], []
    if timeout == 0 or not _any_simulated(thread, [*readers, *writers]):
        return real(readers, writers, errors, timeout)
    _wait_for_server(thread, lambda: any(real(readers, writers, errors, 0)), timeout)
    return real(readers, writers, errors, 0)


class _Poll:
    """What ``select.poll()`` returns in a process. The official Kubernetes client uses ``poll`` for exec streams."""

    def __init__(self, thread: ProcessThread, real: Function) -> None:
        self._thread = thread
        self._poll = real()
        self._files: list[Any] = []
        self.modify, self.unregister = self._poll.modify, self._poll.unregister

    def register(self, file: Any, *events: int) -> None:
        self._poll.register(file, *events)
        self._files.append(file)

    def poll(self, milliseconds: float | None = None) -> Any:
        if milliseconds == 0 or not _any_simulated(self._thread, self._files):
            return self._poll.poll(milliseconds)
        seconds = None if milliseconds is None or milliseconds < 0 else milliseconds / 1000
        _wait_for_server(self._thread, partial(self._poll.poll, 0), seconds)
        return self._poll.poll(0)


REPLACEMENTS: list[Replacement] = [
    (socket.socket, "connect", _connect),
    (socket.socket, "connect_ex", _connect),
    (socket.socket, "recv", _receive),
    (socket.socket, "recv_into", _receive),
    (socket.socket, "send", _send),
    (socket.socket, "sendall", _send_all),
    (socket.socket, "sendmsg", _send_message),
    (select, "select", _select),
    (select, "poll", _Poll),
]
