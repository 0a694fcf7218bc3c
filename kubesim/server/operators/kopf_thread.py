"""One life of a kopf operator: its handlers, loaded anew, on an event loop in a thread that runs one round at a time."""

import asyncio
import queue
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from runpy import run_path
from typing import Any

import aiohttp
import kopf

from kubesim.server.operators.endpoint import Endpoint
from kubesim.server.operators.threads import Killed, OperatorLoop

Source = str | Path | Callable[[], object]
CANCELLATIONS_MAX = 50


def load(source: Source) -> kopf.OperatorRegistry:
    """Run an operator's file, or a function that declares handlers, into a new registry."""
    registry, former = kopf.OperatorRegistry(), kopf.get_default_registry()
    kopf.set_default_registry(registry)
    try:
        source() if callable(source) else _run_file(Path(source).resolve())
    finally:
        kopf.set_default_registry(former)
    return registry


def _run_file(path: Path) -> None:
    """As ``kopf run`` does. The modules beside it that it imports are forgotten, so that the next start runs them again."""
    known = set(sys.modules)
    if str(path.parent) not in sys.path:
        sys.path.append(str(path.parent))
    try:
        run_path(str(path), run_name="__kopf_script__")
    finally:
        for name in set(sys.modules) - known:
            top, file = path.parent / name.partition(".")[0], Path(getattr(sys.modules[name], "__file__", None) or "")
            if top.name != "kubesim" and (file == top.with_suffix(".py") or file.is_relative_to(top)):
                del sys.modules[name]


class KopfThread(threading.Thread):
    """Runs a round after each ``begin_round``, and calls ``on_idle`` at its end.

    Attributes:
        exit: Why the operator has ended; None while it runs.
    """

    def __init__(
        self, source: Source, settings: kopf.OperatorSettings, endpoint: Endpoint, loop: OperatorLoop, on_idle: Callable[[], object]
    ) -> None:
        super().__init__(name="kubesim-kopf", daemon=True)
        self.loop = loop
        self.is_busy = False
        self.exit: BaseException | None = None
        self.ready, self.stopping = asyncio.Event(), asyncio.Event()
        self._source = source
        self._settings = settings
        self._endpoint = endpoint
        self._on_idle = on_idle
        self._rounds: queue.SimpleQueue[bool] = queue.SimpleQueue()

    def begin_round(self, is_last: bool = False) -> None:
        """Let the operator run until it is idle. The last round cancels everything and ends the thread."""
        self.is_busy = True
        self._rounds.put(is_last)

    def run(self) -> None:
        """Serve the rounds."""
        is_loaded = False
        while not self._rounds.get():
            try:
                if not is_loaded:
                    is_loaded = True
                    self._task = self.loop.create_task(self._operate(load(self._source)))
                self.loop.run_with_workers()
            except BaseException as error:
                self.exit = error
            self._end_round()
        with suppress(Killed):
            self._tear_down()
        self._end_round()

    def _end_round(self) -> None:
        self.is_busy = False
        with suppress(RuntimeError):  # a thread that hung may outlive the gateway's loop
            self._on_idle()

    async def _operate(self, registry: kopf.OperatorRegistry) -> None:
        headers = {"Authorization": f"Bearer {self._endpoint.token}"}
        async with aiohttp.ClientSession(headers=headers, connector=aiohttp.TCPConnector(limit=0)) as session:

            @kopf.on.login(id="kubesim", registry=registry)
            async def login(**_: Any) -> Any:
                return kopf.AiohttpSession(server=self._endpoint.url, aiohttp_session=session, default_namespace="default", priority=10**9)

            how: dict[str, Any] = {"ready_flag": self.ready, "stop_flag": self.stopping, "identity": "kubesim"}
            try:
                await kopf.operator(registry=registry, settings=self._settings, standalone=True, clusterwide=True, **how)
                self.exit = SystemExit(0)
            except Exception as error:
                self.exit = error

    def _tear_down(self) -> None:
        self.loop.set_exception_handler(lambda loop, context: None)
        for _ in range(CANCELLATIONS_MAX):
            if not self.loop.cancel_tasks():
                break
            self.loop.run_with_workers()
        self._task = self.loop.create_task(self.loop.shutdown_asyncgens())
        self.loop.abort_connections()
        self.loop.run_until_idle()
        self.loop.close()
