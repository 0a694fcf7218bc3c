"""Patches that refuse a simulated process's calls of the user's real clusters, and give its subprocesses a safe environment.

A new connection is refused by its address. A request on a pooled connection, or through a proxy, is refused by its ``Host`` header.
Unlike the other patches, these also apply to threads on the real clock, since kr8s and thread pools send a process's requests from those.
"""

import _socket
import os
import re
import shlex
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial, wraps
from operator import attrgetter
from typing import Any

from kubesim.hosting.real_clusters import HTTP_PORT, HTTPS_PORT, RealClusterError, Server, normal_host, server_of
from kubesim.hosting.threads.current import current, open_runtimes
from kubesim.hosting.threads.patches.redirect import Function, patched_attributes

HEAD_BYTES_MAX = 1 << 16
_HOST_HEADER = re.compile(rb"[A-Z]+ \S+ HTTP/1\.[01]\r\n(?:[^\r]+\r\n)*?(?i:host): *([!-~]+)")
_TUNNEL = re.compile(rb"CONNECT ([!-~]+) HTTP/")
POPEN_PARAMETERS = (
    "args", "bufsize", "executable", "stdin", "stdout", "stderr", "preexec_fn", "close_fds", "shell", "cwd", "env", "universal_newlines",
    "startupinfo", "creationflags", "restore_signals", "start_new_session", "pass_fds",
)  # fmt: skip


def _calling_runtime() -> Any:
    """Return the ``Runtime`` of the process to which this thread's calls are attributed, or None if they are the test's own."""
    if current.thread is not None:
        return current.thread.runtime
    if current.owner in open_runtimes:
        return current.owner
    # The thread of a shared pool may be working for any process. The likeliest is the one whose turn it is, which sorts last.
    runtimes = sorted(open_runtimes, key=attrgetter("is_in_round"))
    test_threads = {threading.main_thread().ident, *(each.driver_ident for each in runtimes)}
    return runtimes[-1] if runtimes and threading.get_ident() not in test_threads else None


@contextmanager
def _reported(runtime: Any) -> Iterator[None]:
    """Fail the test for a refusal in this block, even if the process catches it."""
    try:
        yield
    except RealClusterError as error:
        runtime.check_error(error)
        if not runtime.is_in_round:
            runtime.on_wake()
        raise


def _check(runtime: Any, server: Server) -> None:
    """Raise RealClusterError if a server is a real cluster's."""
    host, port = server
    if server not in runtime.guard.servers or server in runtime.mock_addresses:
        return
    # A kubeconfig may still list a deleted local cluster, whose port now belongs to a simulated server or to the mock of a Service.
    own_ports = {each for loop in runtime.servers for each in loop.ports}
    own_ports.update(each for _, each in runtime.mock_addresses.values())
    if host != "localhost" or port not in own_ports:
        with _reported(runtime):
            raise runtime.guard.refusal(server)


def _check_lookup(runtime: Any, host: Any, port: Any, *_: Any) -> None:
    name = normal_host(os.fsdecode(host or ""))
    if name != "localhost" and str(port).isdecimal():  # loopback needs no name server, and its connection is checked
        _check(runtime, (name, int(port)))


def _check_connection(runtime: Any, sock: socket.socket, address: Any) -> None:
    if sock.family in (socket.AF_INET, socket.AF_INET6):
        try:
            _check(runtime, (normal_host(os.fsdecode(address[0])), address[1]))
        except RealClusterError:
            sock.close()  # callers close the socket only after an OSError
            raise


def _check_request(default_port: int, runtime: Any, _: object, data: Any, *__: Any) -> None:
    """Check the server that ``data`` names, if it is the start of an HTTP request."""
    if isinstance(data, bytes | bytearray | memoryview):
        head = bytes(data[:HEAD_BYTES_MAX])
        if found := _TUNNEL.match(head) or _HOST_HEADER.match(head):
            with suppress(ValueError):
                _check(runtime, server_of(found[1].decode(), default_port))


def _checked_sendmsg(real: Function) -> Function:
    """Wrap ``sendmsg``, to which asyncio passes a request's head and body as an iterator."""

    @wraps(real)
    def send(sock: socket.socket, buffers: Any, *arguments: Any) -> Any:
        buffers = [*buffers]
        if buffers and (runtime := _calling_runtime()) is not None and runtime.guard.servers:
            _check_request(HTTP_PORT, runtime, sock, buffers[0])
        return real(sock, buffers, *arguments)

    return send


def _checked(real: Function, check: Function) -> Function:
    """Wrap a function, so that ``check`` first gets the calling runtime and the arguments."""

    @wraps(real)
    def call(*arguments: Any, **options: Any) -> Any:
        runtime = _calling_runtime()
        if runtime is not None and runtime.guard.servers:
            check(runtime, *arguments, *options.values())
        return real(*arguments, **options)

    return call


def safe_options(runtime: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> dict[str, Any]:
    """Return all arguments of a process's ``Popen`` by name, with a safe ``env``. Raises RealClusterError."""
    options = dict(**dict(zip(POPEN_PARAMETERS, arguments)), **options)  # an argument that is given twice raises TypeError
    command = options.get("args", ())
    words = command if isinstance(command, list | tuple) else [command]
    texts = [os.fsdecode(each) for each in words if isinstance(each, str | bytes | os.PathLike)]
    with _reported(runtime):
        runtime.guard.check_arguments(texts, os.fsdecode(options.get("cwd") or ""))
    given = os.environ if options.get("env") is None else options["env"]
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    return options | {"env": runtime.guard.environment(variables)}


def safe_script(runtime: Any, command: str | bytes) -> str:
    """Return a command that first sets the safe variables, since ``os.system`` takes no ``env``. Raises RealClusterError."""
    variables = safe_options(runtime, (command,), {})["env"]
    steps = [f"export {name}={shlex.quote(value)}" for name, value in variables.items() if os.environ.get(name) != value]
    steps += [f"unset {name}" for name in os.environ if name not in variables]
    return "; ".join([*steps, os.fsdecode(command)])


def _with_safe_options(real: Function) -> Function:
    """Wrap ``Popen.__init__`` for the threads that a process runs on the real clock. ``cleanup.py`` handles its other threads."""

    @wraps(real)
    def start(process: object, *arguments: Any, **options: Any) -> None:
        if current.owner in open_runtimes:
            arguments, options = (), safe_options(current.owner, arguments, options)
        real(process, *arguments, **options)

    return start


def installed() -> AbstractContextManager[None]:
    """Return a context in which the patches hold."""
    check_plain, check_tls = partial(_check_request, HTTP_PORT), partial(_check_request, HTTPS_PORT)
    checks: list[tuple[Any, str, Function]] = [
        (_socket, "getaddrinfo", _check_lookup),  # not ``socket``'s, which still sees the name of a mocked Service
        (socket.socket, "connect", _check_connection),
        (socket.socket, "connect_ex", _check_connection),
        (socket.socket, "send", check_plain),
        (socket.socket, "sendall", check_plain),
        (ssl.SSLSocket, "send", check_tls),  # its ``sendall`` calls this
        (ssl.SSLSocket, "write", check_tls),
        (ssl.SSLObject, "write", check_tls),
    ]
    values = [(owner, name, _checked(getattr(owner, name), check)) for owner, name, check in checks]
    values.append((socket.socket, "sendmsg", _checked_sendmsg(socket.socket.sendmsg)))
    values.append((subprocess.Popen, "__init__", _with_safe_options(subprocess.Popen.__init__)))
    return patched_attributes(values)
