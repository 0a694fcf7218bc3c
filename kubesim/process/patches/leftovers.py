"""What the operating system does for a real process: its exit ends nothing else, and its children, ports and registrations end with it."""

import logging
import os
import signal
import socket
import socketserver
import subprocess
from contextlib import suppress
from typing import Any

import prometheus_client

from kubesim.process.current import outside
from kubesim.process.patches.redirect import Function, Replacement
from kubesim.process.thread import ProcessThread

_metric_owners: dict[int, Any] = {}  # the id of a collector -> the runtime that has registered it


def _exit(thread: ProcessThread, real: Function, status: int) -> None:
    if os.getpid() != thread.runtime.pid:  # a forked child
        real(status)
    raise SystemExit(status)


def _kill(thread: ProcessThread, real: Function, pid: int, number: int) -> None:
    if pid == thread.runtime.pid and number:
        raise SystemExit(signal.Signals(number).name)
    real(pid, number)


def _in_real_time(thread: ProcessThread, real: Function, *arguments: Any, **options: Any) -> Any:
    """A subprocess runs on the real clock, and so do the timeouts of waiting for it."""
    thread.begin_real_wait()
    with outside():
        return real(*arguments, **options)


def _start_process(thread: ProcessThread, real: Function, process: "subprocess.Popen[bytes]", *arguments: Any, **options: Any) -> None:
    thread.check_alive()
    _in_real_time(thread, real, process, *arguments, **options)
    thread.runtime.leftovers.callback(process.wait)
    thread.runtime.leftovers.callback(process.kill)


def _register_metric(thread: ProcessThread, real: Function, registry: Any, collector: Any) -> None:
    """A real process has registries of its own. So a metric displaces its namesake of the test or of another process, while it lives."""
    runtime = thread.runtime
    namesakes = dict.fromkeys(registry._names_to_collectors.get(name) for name in registry._get_names(collector))
    for other in filter(None, namesakes):
        if _metric_owners.get(id(other)) is not runtime:
            registry.unregister(other)
            runtime.leftovers.callback(_register_again, registry, other, _metric_owners.get(id(other)))
    real(registry, collector)
    _metric_owners[id(collector)] = runtime
    runtime.leftovers.callback(_unregister, registry, collector)


def _unregister(registry: Any, collector: Any) -> None:
    _metric_owners.pop(id(collector), None)
    with suppress(KeyError):  # it was displaced, or unregistered by its owner
        registry.unregister(collector)


def _register_again(registry: Any, collector: Any, owner: Any) -> None:
    if owner is None or not owner.is_dead:
        with suppress(ValueError):  # a third process has the name now
            registry.register(collector)


def _add_log_handler(thread: ProcessThread, real: Function, logger: logging.Logger, hdlr: logging.Handler) -> None:
    """Loggers outlive a process, so each start would add one more. A NullHandler is a library's, which is imported only once."""
    if hdlr not in logger.handlers and not isinstance(hdlr, logging.NullHandler):
        thread.runtime.leftovers.callback(hdlr.close)
        thread.runtime.leftovers.callback(logger.removeHandler, hdlr)
    real(logger, hdlr)


def _add_log_filter(thread: ProcessThread, real: Function, logger: logging.Logger, check: Any) -> None:
    if check not in logger.filters:
        thread.runtime.leftovers.callback(logger.removeFilter, check)
    real(logger, check)


def _start_server(thread: ProcessThread, real: Function, server: socketserver.TCPServer) -> None:
    real(server)
    thread.runtime.leftovers.callback(_stop_server, server)


def _stop_server(server: socketserver.TCPServer) -> None:
    """Free the port of a metrics or health server for the next start. ``shutdown`` would wait for a loop that may never have run."""
    vars(server)["_BaseServer__shutdown_request"] = True
    with suppress(OSError):
        server.socket.shutdown(socket.SHUT_RDWR)
    server.socket.close()


REPLACEMENTS: list[Replacement] = [
    (os, "_exit", _exit),
    (os, "kill", _kill),
    (os, "system", _in_real_time),
    (signal, "signal", lambda *_: signal.SIG_DFL),  # a program sets its handlers in its main thread, where that is allowed
    (subprocess.Popen, "__init__", _start_process),
    (subprocess.Popen, "wait", _in_real_time),
    (subprocess.Popen, "communicate", _in_real_time),
    (logging.Logger, "addHandler", _add_log_handler),
    (logging.Logger, "addFilter", _add_log_filter),
    (socketserver.TCPServer, "server_activate", _start_server),
    (prometheus_client.CollectorRegistry, "register", _register_metric),
]
