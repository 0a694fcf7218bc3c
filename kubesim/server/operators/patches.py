"""Process-wide changes while kopf operators run. They act in an operator's threads only; other threads see no difference."""

import asyncio
import builtins
import inspect
import logging
import os
import random
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial, wraps
from importlib import import_module
from importlib.util import find_spec
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import prometheus_client
import time_machine

from kubesim.server.apiserver.discovery.groups import built_in
from kubesim.server.operators.endpoint import IN_CLUSTER
from kubesim.server.operators.output import captured_log
from kubesim.server.operators.threads import Killed, OperatorLoop, Worker, current

WAIT_SLICE_SECONDS = 0.1
_users: list[None] = []
_discovered: dict[tuple[str, str], Any] = {}
_installed = ExitStack()
Function = Callable[..., Any]


@contextmanager
def patched() -> Iterator[None]:
    """Keep the changes in place. Blocks may overlap in any order."""
    try:
        _users.append(None)
        if len(_users) == 1:
            _install()
        yield
    finally:
        _users.pop()
        if not _users:
            _installed.close()


def _install() -> None:
    _install_clock()
    _installed.enter_context(captured_log())
    _installed.enter_context(patch.object(uuid, "os", SimpleNamespace(**vars(os))))
    replacements: list[tuple[Any, str, Function]] = [
        (time, "sleep", _sleep),
        (time, "monotonic", _monotonic),
        (vars(uuid)["os"], "urandom", _random_bytes),
        (random, "_urandom", _random_bytes),  # SystemRandom and secrets
        (builtins, "print", _print),
        (logging.Logger, "isEnabledFor", _is_logged),
        (logging.Logger, "addHandler", _add_log_handler),
        (logging.Logger, "addFilter", _add_log_filter),
        (os, "_exit", _exit),
        (os, "kill", _kill),
        (signal, "signal", lambda *_: signal.SIG_DFL),  # allowed under `kopf run`, which loads the operator in the main thread
        (threading.Event, "wait", _wait_interruptibly),
        (threading.Thread, "start", _start_thread),
        (subprocess.Popen, "__init__", _start_process),
        (socketserver.TCPServer, "server_activate", _start_server),
        (prometheus_client.CollectorRegistry, "register", _register_metric),
        (import_module("kopf._cogs.aiokits.aioenums").SyncFlagWaiter, "wait", _wait_until_stopped),
        (import_module("kopf._cogs.aiokits.aiotasks").Scheduler, "spawn", _schedule),
        (import_module("kopf._cogs.clients.scanning"), "_read_version", _discover),
    ]
    if find_spec("anyio"):  # kr8s and httpx use its own thread pool, which the clock would not wait for
        replacements.append((import_module("anyio.to_thread"), "run_sync", _run_in_worker))
    for owner, name, replacement in replacements:
        _installed.enter_context(patch.object(owner, name, _in_operators(getattr(owner, name), replacement)))
    _installed.callback(os.environ.update, {name: os.environ.pop(name) for name in IN_CLUSTER if name in os.environ})


def _in_operators(real: Function, replacement: Function) -> Function:
    """A function that calls ``replacement(loop, real, ...)`` in the threads of an operator, and ``real`` elsewhere."""

    @wraps(real)
    def either(*arguments: Any, **options: Any) -> Any:
        loop = current.loop
        return real(*arguments, **options) if loop is None else replacement(loop, real, *arguments, **options)

    # A class attribute such as `clock = time.monotonic` must not become a method.
    return staticmethod(either) if isinstance(real, type(len)) else either


# -- time and randomness


def _install_clock() -> None:
    """time-machine redirects every reader of the wall clock, however it was imported, to the traveller's ``time_ns``."""
    outer = (
        time_machine.traveller_stack[-1].time_ns if time_machine.escape_hatch.is_travelling() else time_machine.escape_hatch.time.time_ns
    )
    traveller = _installed.enter_context(time_machine.travel(0, tick=False))
    vars(traveller)["time_ns"] = lambda: outer() if current.loop is None else current.loop.unix_time_ns()


def _monotonic(loop: OperatorLoop, real: Function) -> Any:
    """A loop that a handler runs by itself sleeps in real time, so it keeps the real clock."""
    return loop.time() if asyncio._get_running_loop() in (None, loop) else real()


def _sleep(loop: OperatorLoop, real: Function, seconds: float) -> None:
    current.thread.sleep(seconds)


def _wait_until_stopped(loop: OperatorLoop, real: Function, stopped: Any, timeout: float | None = None) -> Any:
    current.thread.sleep(timeout, stopped._setter.async_event)
    return stopped


def _random_bytes(loop: OperatorLoop, real: Function, count: int) -> bytes:
    return loop.entropy.randbytes(count)


def _run_in_worker(loop: OperatorLoop, real: Function, function: Function, *arguments: Any, **options: Any) -> Any:
    is_own_loop = asyncio._get_running_loop() is loop
    return asyncio.to_thread(function, *arguments) if is_own_loop else real(function, *arguments, **options)


async def _discover(loop: OperatorLoop, real: Function, **options: Any) -> Any:
    """Discovery of the built-in API groups is the same in every cluster, and a quarter of a short run."""
    key = options["group"], options["version"]
    if key not in built_in():
        return await real(**options)
    if key not in _discovered:
        _discovered[key] = await real(**options)
    return _discovered[key]


# -- output


def _print(loop: OperatorLoop, real: Function, *values: object, **options: Any) -> None:
    real(*values, **options)
    if options.get("file") in (None, sys.stdout, sys.stderr) and not loop.is_dead:
        loop.on_output((options.get("sep") or " ").join(map(str, values)), logging.NOTSET)


def _is_logged(loop: OperatorLoop, real: Function, logger: logging.Logger, level: int) -> bool:
    """``kopf run`` lowers the level of the root logger from its default to INFO."""
    source = logger
    while not source.level and source.parent is not None:
        source = source.parent
    is_lowered = source is logging.root and logging.INFO <= level < source.level == logging.WARNING
    return bool(real(logger, logging.WARNING if is_lowered else level))


# -- what would end with the operator's process


def _exit(loop: OperatorLoop, real: Function, status: int) -> None:
    if os.getpid() != loop.pid:  # a forked child
        real(status)
    raise SystemExit(status)


def _kill(loop: OperatorLoop, real: Function, pid: int, number: int) -> None:
    if pid == loop.pid and number:
        raise SystemExit(signal.Signals(number).name)
    real(pid, number)


def _wait_interruptibly(loop: OperatorLoop, real: Function, event: threading.Event, timeout: float | None = None) -> bool:
    """Wait in slices, between which ``interrupt`` can end a thread that hangs."""
    left = float("inf") if timeout is None else timeout
    while not real(event, min(left, WAIT_SLICE_SECONDS)) and left > WAIT_SLICE_SECONDS:
        left -= WAIT_SLICE_SECONDS
    return event.is_set()


def _schedule(loop: OperatorLoop, real: Function, scheduler: Any, coro: Any, **options: Any) -> Any:
    """What a killed operator still queues never runs, and would be reported as never awaited."""
    if loop.is_dead:
        loop.leftovers.callback(lambda: inspect.getcoroutinestate(coro) == inspect.CORO_CREATED and coro.close())
    return real(scheduler, coro, **options)


def _start_thread(loop: OperatorLoop, real: Function, thread: threading.Thread) -> None:
    if not isinstance(thread, Worker):
        vars(thread)["run"] = partial(_run_until_killed, thread.run)
        loop.own_threads.append(thread)
    real(thread)


def _run_until_killed(run: Function) -> None:
    with suppress(Killed):
        run()


def _start_process(loop: OperatorLoop, real: Function, process: "subprocess.Popen[bytes]", *arguments: Any, **options: Any) -> None:
    real(process, *arguments, **options)
    loop.leftovers.callback(process.wait)
    loop.leftovers.callback(process.kill)


def _register_metric(loop: OperatorLoop, real: Function, registry: Any, collector: Any) -> None:
    real(registry, collector)
    loop.leftovers.callback(lambda: collector in registry._collector_to_names and registry.unregister(collector))


def _add_log_handler(loop: OperatorLoop, real: Function, logger: logging.Logger, hdlr: logging.Handler) -> None:
    """Loggers outlive an operator, so each start would add one more. A NullHandler is a library's, which is imported only once."""
    if hdlr not in logger.handlers and not isinstance(hdlr, logging.NullHandler):
        loop.leftovers.callback(hdlr.close)
        loop.leftovers.callback(logger.removeHandler, hdlr)
    real(logger, hdlr)


def _add_log_filter(loop: OperatorLoop, real: Function, logger: logging.Logger, check: Any) -> None:
    if check not in logger.filters:
        loop.leftovers.callback(logger.removeFilter, check)
    real(logger, check)


def _start_server(loop: OperatorLoop, real: Function, server: socketserver.TCPServer) -> None:
    real(server)
    loop.leftovers.callback(_stop_server, server)


def _stop_server(server: socketserver.TCPServer) -> None:
    """Free the port of a metrics or health server for the next start. ``shutdown`` would wait for a loop that may never have run."""
    vars(server)["_BaseServer__shutdown_request"] = True
    with suppress(OSError):
        server.socket.shutdown(socket.SHUT_RDWR)
    server.socket.close()
