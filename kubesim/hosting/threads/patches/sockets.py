"""Patches for blocking sockets in a simulated process.

A socket that is connected to a simulated server on loopback waits in virtual time: the thread yields to the simulation until the socket is
ready, and its bytes are counted (``links.py``). Any other socket blocks as usual, without yielding.
A killed process cannot connect or send.
"""

import select
import socket
import time
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from kubesim.hosting.threads import call_sites
from kubesim.hosting.threads.current import current, outside_process
from kubesim.hosting.threads.links import End
from kubesim.hosting.threads.loop import SteppedLoop
from kubesim.hosting.threads.patches.redirect import Function, Replacement, patched_attributes
from kubesim.hosting.threads.thread import ProcessThread, RealWait
from kubesim.hosting.threads.variables import LOOPBACK

_real_poll = select.poll
_ends: WeakKeyDictionary[socket.socket, End] = WeakKeyDictionary()  # the sockets that processes have connected to simulated servers
_connections: dict[object, WeakSet[socket.socket]] = {}  # the same by the ``runtime`` that opened them


def handovers_noted() -> AbstractContextManager[None]:
    """Return a context in which a connection is no longer awaited once a thread on the real clock takes it from a process's pool.

    That thread's reads are not counted, so each response would seem to stay in flight.
    """
    real = socket.socket.sendall

    def sendall(sock: socket.socket, *arguments: Any) -> None:
        if current.thread is None and sock in _ends:
            _ends[sock].detach()
        real(sock, *arguments)

    return patched_attributes([(socket.socket, "sendall", sendall)])


def _is_simulated(thread: ProcessThread, sock: socket.socket) -> bool:
    try:
        return _server_at(thread, sock.getpeername()) is not None
    except OSError:
        return False


def _server_at(thread: ProcessThread, address: Any) -> SteppedLoop | None:
    return next((each for each in thread.runtime.servers if address[1] in each.ports), None) if _is_loopback(address) else None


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
    try:
        thread.check_alive()
        if _is_loopback(address):
            thread.runtime.on_connect(address[1])  # a hook that is told the port before the process connects to it
        server = _server_at(thread, address)
        if server is not None and sock.type == socket.SOCK_STREAM and sock.family == socket.AF_INET and sock not in _ends:
            _open_link(thread.runtime, server, sock, address[1])
    except BaseException:
        sock.close()  # callers close the socket only after an OSError, so it would leak
        raise
    return real(sock, address)


def _open_link(runtime: Any, server: SteppedLoop, sock: socket.socket, port: int) -> None:
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # Nagle's algorithm would hold a second write back for 40 real ms
    if not sock.getsockname()[1]:
        with outside_process():
            sock.bind((LOOPBACK, 0))  # the link must be known before the server accepts it
    _ends[sock] = server.links.open(sock.getsockname()[1], port).client.attach(sock)
    if runtime not in _connections:
        _connections[runtime] = WeakSet()
        runtime.cleanups.callback(_disconnect, runtime)
    _connections[runtime].add(sock)


def _disconnect(runtime: object) -> None:
    """Shut down the connections of a process that has ended. Its connection pool may live on, and would keep them open."""
    for sock in _connections.pop(runtime):
        _ends[sock].is_shut_down = True
        with suppress(OSError):
            sock.shutdown(socket.SHUT_RDWR)


def _shut_down(thread: ProcessThread, real: Function, sock: socket.socket, how: int) -> None:
    real(sock, how)
    if how != socket.SHUT_RD and sock in _ends:
        _ends[sock].is_shut_down = True


def _receive(flags_index: int, thread: ProcessThread, real: Function, sock: socket.socket, *arguments: Any, **options: Any) -> Any:
    if sock.gettimeout() != 0:
        if not _is_simulated(thread, sock):
            return _receive_in_real_time(thread, sock, partial(real, sock, *arguments, **options))
        _wait_for_socket(thread, sock, select.POLLIN)
    result = real(sock, *arguments, **options)
    flags = arguments[flags_index] if len(arguments) > flags_index else options.get("flags", 0)
    if (end := _ends.get(sock)) and not flags & socket.MSG_PEEK:
        end.read += result if isinstance(result, int) else len(result)
    return result


def _receive_in_real_time(thread: ProcessThread, sock: socket.socket, receive: Function) -> Any:
    """Wait for another server, such as a mock."""
    port = 0
    if sock.family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError):
            port = sock.getpeername()[1]
    with thread.waiting(RealWait(port=port)):
        result = receive()
    thread.rejoin()
    return result


def _send(thread: ProcessThread, real: Function, sock: socket.socket, data: Any, flags: int = 0) -> Any:
    thread.check_alive()
    if sock.gettimeout() != 0 and _is_simulated(thread, sock):
        _wait_for_socket(thread, sock, select.POLLOUT)
        flags |= socket.MSG_DONTWAIT
    return _send_message(thread, real, sock, data, flags)


def _send_all(thread: ProcessThread, real: Function, sock: socket.socket, data: Any, flags: int = 0) -> None:
    thread.check_alive()
    if not _is_simulated(thread, sock):
        real(sock, data, flags)
        return
    rest = memoryview(data).cast("B")
    while rest:
        rest = rest[sock.send(rest, flags) :]


def _send_message(thread: ProcessThread, real: Function, sock: socket.socket, *arguments: Any) -> Any:
    thread.check_alive()
    end = _ends.get(sock)
    if end is None:
        return real(sock, *arguments)
    end.call_site = call_sites.of_request(thread)  # first, since the server runs concurrently with a slow turn
    count = real(sock, *arguments)
    end.sent += count
    return count


def _select(thread: ProcessThread, real: Function, readers: Any, writers: Any, errors: Any, timeout: float | None = None) -> Any:
    has_files = readers or writers or errors
    if not has_files and timeout is not None and timeout > 0:  # an idiom for sleeping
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
    (socket.socket, "recv", partial(_receive, 1)),
    (socket.socket, "recv_into", partial(_receive, 2)),
    (socket.socket, "shutdown", _shut_down),
    (socket.socket, "send", _send),
    (socket.socket, "sendall", _send_all),
    (socket.socket, "sendmsg", _send_message),
    (select, "select", _select),
    (select, "poll", _Poll),
]
