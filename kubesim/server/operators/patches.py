"""Process-wide changes while kopf operators run: their threads get the cluster's clock and kubeconfig. Other threads keep real time."""

import asyncio
import datetime
import logging
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from kubesim.server.apiserver.discovery.groups import built_in
from kubesim.server.operators.endpoint import IN_CLUSTER
from kubesim.server.operators.threads import OperatorLoop, Worker

WALL_CLOCK_USERS = ("kopf._core.actions.progression", "kopf._core.actions.application", "kopf._cogs.clients.events")
_active: list[Path] = []
_discovered: dict[tuple[str, str], Any] = {}
_installed = ExitStack()


def _current_loop() -> OperatorLoop | None:
    loop = getattr(threading.current_thread(), "loop", None)
    return loop if isinstance(loop, OperatorLoop) else None


class _Datetime(datetime.datetime):
    @classmethod
    def now(cls, tz: datetime.tzinfo | None = None) -> Any:
        loop = _current_loop()
        if loop is None:
            return datetime.datetime.now(tz)
        return datetime.datetime.fromtimestamp(loop.epoch, tz) + datetime.timedelta(seconds=loop.time())


class _Errors(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        loop = _current_loop()
        if loop is not None and not loop.is_dead:
            loop.on_error(self.format(record))


def _in_workers(real: Callable[..., Any], virtual: Callable[..., Any]) -> Callable[..., Any]:
    def either(*arguments: Any, **options: Any) -> Any:
        thread = threading.current_thread()
        return virtual(thread, *arguments, **options) if isinstance(thread, Worker) else real(*arguments, **options)

    return either


def _wait_until_stopped(worker: Worker, stopped: Any, timeout: float | None = None) -> Any:
    worker.sleep(timeout, stopped._setter.async_event)
    return stopped


def _through_executor(real: Callable[..., Any]) -> Callable[..., Any]:
    async def run_sync(function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        return await (asyncio.to_thread(function, *arguments) if _current_loop() else real(function, *arguments, **options))

    return run_sync


def _cached_if_built_in(real: Callable[..., Any]) -> Callable[..., Any]:
    """Discovery of the built-in API groups is the same in every cluster, and a quarter of a short run."""
    static = built_in()

    async def read_version(**options: Any) -> Any:
        key = options["group"], options["version"]
        if key not in static or _current_loop() is None:
            return await real(**options)
        if key not in _discovered:
            _discovered[key] = await real(**options)
        return _discovered[key]

    return read_version


def _install() -> None:
    scanning = import_module("kopf._cogs.clients.scanning")
    waiter = import_module("kopf._cogs.aiokits.aioenums").SyncFlagWaiter
    clock = SimpleNamespace(**{**vars(datetime), "datetime": _Datetime})
    changes: list[tuple[Any, str, Any]] = [
        (time, "sleep", _in_workers(time.sleep, Worker.sleep)),
        (waiter, "wait", _in_workers(waiter.wait, _wait_until_stopped)),
        (scanning, "_read_version", _cached_if_built_in(scanning._read_version)),
        *((import_module(name), "datetime", clock) for name in WALL_CLOCK_USERS),
    ]
    if find_spec("anyio"):  # kr8s and httpx use its own thread pool, which the clock would not wait for
        pool = import_module("anyio.to_thread")
        changes.append((pool, "run_sync", _through_executor(pool.run_sync)))
    for change in changes:
        _installed.enter_context(patch.object(*change))
    handler = _Errors(logging.ERROR)
    logging.getLogger("kopf").addHandler(handler)
    _installed.callback(logging.getLogger("kopf").removeHandler, handler)
    _installed.callback(use_kubeconfig, os.environ.get("KUBECONFIG"))
    _installed.callback(os.environ.update, {name: os.environ.pop(name) for name in IN_CLUSTER if name in os.environ})


@contextmanager
def patched(kubeconfig: Path) -> Iterator[None]:
    """Keep the changes in place. Blocks may overlap in any order."""
    try:
        _active.append(kubeconfig)
        if len(_active) == 1:
            _install()
        use_kubeconfig(kubeconfig)
        yield
    finally:
        _active.remove(kubeconfig)
        if not _active:
            _installed.close()


def use_kubeconfig(path: Path | str | None) -> None:
    """Set the default kubeconfig, also in the official clients, which read the environment only when they are imported."""
    if path is None:
        os.environ.pop("KUBECONFIG", None)
    else:
        os.environ["KUBECONFIG"] = str(path)
    for package in ("kubernetes", "kubernetes.aio", "kubernetes_asyncio"):
        for module in filter(None, map(sys.modules.get, (f"{package}.config", f"{package}.config.kube_config"))):
            vars(module)["KUBE_CONFIG_DEFAULT_LOCATION"] = str(path or "~/.kube/config")
