"""One life of a kopf operator: its handlers, loaded anew, on an event loop in a thread that runs one round at a time."""

import asyncio
import math
import queue
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any

import aiohttp
import kopf

from kubesim.cluster.custom.contract import OperatorError
from kubesim.server.operators.environment import Environment
from kubesim.server.operators.modules import top
from kubesim.server.operators.program import SCRIPT
from kubesim.server.operators.threads import Killed, OperatorLoop, current, interrupt

CANCELLATIONS_MAX = 50
JOIN_SECONDS = 1.0
KOPF_VERSIONS = (1, 45), (2,)


def check_kopf() -> None:
    """Raise OperatorError unless the installed kopf is one whose internals are known."""
    version = str(getattr(kopf, "__version__", None))
    try:
        is_supported = KOPF_VERSIONS[0] <= tuple(map(int, re.findall(r"\d+", version)[:2])) < KOPF_VERSIONS[1]
        is_supported &= hasattr(import_module("kopf._cogs.aiokits.aioenums"), "SyncFlagWaiter") and hasattr(kopf, "AiohttpSession")
        is_supported &= hasattr(import_module("kopf._cogs.clients.scanning"), "_read_version")
    except ImportError:
        is_supported = False
    if not is_supported:
        raise OperatorError(
            f"kopf {version} is not supported; run pip install 'kopf>=1.45,<2', or run the operator as a process with its own "
            'Python: add_operator(["/path/to/kopf", "run", "--standalone", "--all-namespaces", "operator.py"])'
        )


class KopfThread(threading.Thread):
    """Runs a round after each ``begin_round``, and calls ``on_idle`` at its end.

    Attributes:
        exit: Why the operator has ended; None while it runs.
    """

    def __init__(
        self, environment: Environment, settings: kopf.OperatorSettings, loop: OperatorLoop, on_idle: Callable[[], object]
    ) -> None:
        super().__init__(name="kubesim-kopf", daemon=True)
        self.environment = environment
        self.loop = loop
        self.is_busy = False
        self.exit: BaseException | None = None
        self.ready, self.stopping = asyncio.Event(), asyncio.Event()
        self._settings = settings
        self._on_idle = on_idle
        self._rounds: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._is_last_round = False
        self._asleep_until: float | None = None

    def begin_round(self, is_last: bool = False) -> None:
        """Let the operator run until it is idle. The last round cancels everything and ends the thread."""
        self.is_busy = True
        self._rounds.put(is_last)

    def timers(self) -> list[float]:
        """When the operator has something to do, on its loop's clock."""
        return self.loop.timers() if self._asleep_until is None else [self._asleep_until]

    def skip_to_next_timer(self, limit: float = math.inf) -> None:
        """Move the operator's clock ahead of the cluster's, up to ``limit``. It then stands until that has caught up."""
        self.loop.skip_to(min([*self.timers(), limit if limit < math.inf else max(self.timers(), default=0.0)]))

    def sleep(self, seconds: float, event: object = None) -> None:
        """Block the event loop, as ``time.sleep`` does in an ``async def`` or at import, while the cluster's clock moves on."""
        self._asleep_until = self.loop.time() + seconds
        try:
            while not self._is_last_round and self.loop.time() < self._asleep_until - 1e-6:
                self._next_round()
            self.loop.skip_to(self._asleep_until)
        finally:
            self._asleep_until = None
        if self._is_last_round:
            raise Killed

    def run(self) -> None:
        """Serve the rounds."""
        current.loop, current.thread = self.loop, self
        asyncio.set_event_loop(self.loop)
        self._is_last_round, is_loaded = self._rounds.get(), False
        while not self._is_last_round:
            try:
                if not is_loaded:
                    is_loaded = True
                    self._task = self.loop.create_task(self._operate(self.environment.load(self.loop)))
                self.loop.run_with_workers()
            except BaseException as error:
                self.exit = self.exit or error
            if not self._is_last_round:
                self._next_round()
        with suppress(Killed):
            self._tear_down()
        self._end_round()

    def _next_round(self) -> None:
        self._end_round()
        self._is_last_round = self._rounds.get()

    def _end_round(self) -> None:
        self.is_busy = False
        with suppress(RuntimeError):  # a thread that hung may outlive the gateway's loop
            self._on_idle()

    async def _operate(self, registry: kopf.OperatorRegistry) -> None:
        endpoint, namespaces = self.environment.endpoint, self.environment.program.namespaces
        headers = {"Authorization": f"Bearer {endpoint.token}"}
        async with aiohttp.ClientSession(headers=headers, connector=aiohttp.TCPConnector(limit=0)) as session:

            @kopf.on.login(id="kubesim", registry=registry)
            async def login(**_: Any) -> Any:
                return kopf.AiohttpSession(server=endpoint.url, aiohttp_session=session, default_namespace="default", priority=10**9)

            how: dict[str, Any] = {"ready_flag": self.ready, "stop_flag": self.stopping, "identity": "kubesim", "standalone": True}
            try:
                await kopf.operator(registry=registry, settings=self._settings, namespaces=namespaces, clusterwide=not namespaces, **how)
                self.exit = SystemExit(0)
            except Exception as error:
                self.exit = error

    def _tear_down(self) -> None:
        self.loop.set_exception_handler(lambda loop, context: None)
        for worker in self.loop.workers:  # kopf would wait for one that hangs
            worker.future.cancel()
        for _ in range(CANCELLATIONS_MAX):
            if not self.loop.cancel_tasks():
                break
            with suppress(SystemExit, KeyboardInterrupt):
                self.loop.run_with_workers()
        self._task = self.loop.create_task(self.loop.shutdown_asyncgens())
        self.loop.leftovers.close()
        self.loop.abort_connections()
        self.loop.run_until_idle()
        self.loop.close()

    def finish(self) -> None:
        """After the last round, end what the operator has started and restore the interpreter."""
        self.loop.leftovers.close()  # a handler that hangs may be waiting for its subprocess
        for each in (self, *self.loop.workers):
            each.join(JOIN_SECONDS)
        self.environment.close()
        for each in self.loop.own_threads:
            if each.is_alive() and self._runs_own_code(each):
                interrupt(each)
                each.join(JOIN_SECONDS)

    def _runs_own_code(self, thread: threading.Thread) -> bool:
        """A library may keep its threads for the next operator."""
        target = getattr(thread, "_target", None) or getattr(thread, "function", None) or type(thread).run
        module = getattr(target.func if isinstance(target, partial) else target, "__module__", None) or ""
        return module.startswith(SCRIPT) or top(module) in self.environment.packages
