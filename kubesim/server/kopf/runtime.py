"""One run of a kopf operator, from its start until it exits or is killed. A restart creates a new one, which reloads the handlers."""

import asyncio
import inspect
import re
import threading
from collections.abc import Callable
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import aiohttp
import kopf

from kubesim.cluster.programs.handler_calls import HandlerCalls
from kubesim.hosting.contract import OWN_THREAD, OperatorError
from kubesim.hosting.threads.clock import Clock
from kubesim.hosting.threads.current import Killed
from kubesim.hosting.threads.process_loop import ProcessLoop
from kubesim.hosting.threads.runtime import DEFAULT_POOL_SIZE_MIN, EXIT_SECONDS, Runtime
from kubesim.hosting.threads.thread import ProcessThread, interrupt
from kubesim.kernel.loop import Kernel
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.kopf.environment import Environment
from kubesim.server.kopf.internals import Internal

FIRST_SUPPORTED_KOPF = (1, 45)
FIRST_UNSUPPORTED_KOPF = (2,)


def check_kopf() -> None:
    """Raise OperatorError unless the installed kopf is a supported version and has the internals that kubesim patches."""
    version = str(getattr(kopf, "__version__", None))
    is_in_range = FIRST_SUPPORTED_KOPF <= tuple(map(int, re.findall(r"\d+", version)[:2])) < FIRST_UNSUPPORTED_KOPF
    if not is_in_range or not hasattr(kopf, "AiohttpSession") or not all(each.exists() for each in Internal):
        raise OperatorError(
            f"kopf {version} is not supported; run pip install 'kopf>=1.45,<2', or run the operator as a process with its own "
            'Python: add_operator(["/path/to/kopf", "run", "--standalone", "--all-namespaces", "operator.py"])'
        )


class KopfRuntime(Runtime):
    """Runs ``kopf.operator`` in its main thread, and each synchronous handler in a separate thread.

    Attributes:
        ready: kopf sets this event once the operator has started.
        stopping: Setting this event asks kopf to shut down.
        exit: Why the operator has ended; None while it runs.
        on_output: Called with each text that the operator logs or prints, and its ``logging`` level (NOTSET for a print).
        is_stalled: A function that returns whether to stop waiting for a handler that is blocked on something outside the simulation.
    """

    # Threads that the operator starts run on the real clock, since a library may keep using them after this operator has ended.
    adopts_threads = False
    routes: Routes  # those of the apiserver, which its owner sets
    secrets: Path | None = None  # the folder that the operator sees as /var/run/secrets
    handler_calls: HandlerCalls | None = None  # set under ``explore``

    def __init__(
        self,
        kernel: Kernel,
        name: str,
        clock: Clock,
        on_wake: Callable[[], object],
        environment: Environment,
        settings: kopf.OperatorSettings,
    ) -> None:
        super().__init__(kernel, name, clock, environment.seed, on_wake)
        self.environment, self.activated = environment, environment.activated
        self.guard.kubeconfig = str(environment.endpoint.kubeconfig)
        self.exit: BaseException | None = None
        self.on_output: Callable[[str, int], object] = lambda text, level: None
        self.is_stalled: Callable[[ProcessThread], bool] = lambda thread: False
        self.ready, self.stopping = asyncio.Event(), asyncio.Event()
        self.running_daemon_count = 0  # of ``sync_daemons``, for all objects
        self._settings = settings
        self._default_executor = settings.execution.executor
        self.loop = ProcessLoop(self)
        self.after_close.callback(self.loop.close)  # in case the operator is killed before ``_main`` runs
        self.main = self.start_thread(self._main)

    def _main(self) -> None:
        asyncio.set_event_loop(self.loop)
        try:
            self._run_operator()
            self.main.block()  # wait to be killed; cancelling the remaining tasks would only add noise to the output
        finally:
            self.loop.close()

    def _run_operator(self) -> None:
        try:
            self.loop.run_until_complete(self._operate(self.environment.load(self)))
        except Killed:
            raise
        except BaseException as error:
            self.check_error(error)
            self.exit = self.exit or error

    def pool_size(self, executor: object) -> int | None:
        """Also obey ``settings.execution.max_workers``, whatever its value."""
        execution = self._settings.execution
        if executor is execution.executor and execution.max_workers is not None:
            return execution.max_workers
        return super().pool_size(executor)

    @cached_property
    def sync_daemons(self) -> list[Callable[..., object]]:
        """The functions of the synchronous daemons. Each keeps a thread of kopf's pool for as long as its object exists."""
        registries = vars(self.environment.registry).values()
        handlers = (handler for each in registries for handler in each.get_all_handlers())
        daemons = (each.fn for each in handlers if hasattr(each, "cancellation_timeout"))  # a timer has no such option
        return [each for each in daemons if not inspect.iscoroutinefunction(each) and not inspect.iscoroutinefunction(inspect.unwrap(each))]

    def full_pool_warning(self) -> str:
        """Return a message if the running daemons would use up a thread pool whose size is not simulated, and otherwise ""."""
        executor = self._settings.execution.executor
        if self.pool_size(executor) is not None:
            return ""
        if executor is self._default_executor:
            size = DEFAULT_POOL_SIZE_MIN
            pool = "kopf's default pool has 4 more threads than the machine has processors, and at most 32"
        else:
            size = getattr(executor, "_max_workers", DEFAULT_POOL_SIZE_MIN)
            pool = f"its pool has {size} threads"
        if self.running_daemon_count < size:
            return ""
        effect = "Once they use it up, no synchronous handler runs in a real cluster; that is not simulated"
        remedy = "Set settings.execution.max_workers, or make the daemons async"
        return f"{self.name} runs {size} or more synchronous daemons, and {pool}. {effect}. {remedy}"

    def should_detach(self, thread: ProcessThread) -> bool:
        """Go on without a synchronous handler that is stalled."""
        return thread is not self.main and self.is_stalled(thread)

    def skip_to_next_timer(self, limit_ns: int | None = None) -> None:
        """Advance only the operator's clock, to its next timer or to ``limit_ns``, whichever comes first."""
        candidates = [each for each in (self.next_timer_ns(), limit_ns) if each is not None]
        self.clock.skip_to(min(candidates, default=0))

    async def _operate(self, registry: kopf.OperatorRegistry) -> None:
        endpoint, namespaces = self.environment.endpoint, self.environment.code.namespaces
        headers = {"Authorization": f"Bearer {endpoint.token}"}
        async with aiohttp.ClientSession(headers=headers, connector=aiohttp.TCPConnector(limit=0)) as session:

            @kopf.on.login(id="kubesim", registry=registry)
            async def login(**_: Any) -> Any:
                # The high priority makes kopf prefer this session to the credentials from the operator's own login handlers.
                return kopf.AiohttpSession(server=endpoint.url, aiohttp_session=session, default_namespace="default", priority=10**9)

            options: dict[str, Any] = {"ready_flag": self.ready, "stop_flag": self.stopping, "identity": "kubesim", "standalone": True}
            try:
                await kopf.operator(
                    registry=registry, settings=self._settings, namespaces=namespaces, clusterwide=not namespaces, **options
                )
                self.exit = SystemExit(0)
            except Exception as error:
                self.exit = error

    def close(self) -> None:
        """End the operator and what it has started, and restore the interpreter."""
        with self.environment.activated():
            super().close()
        self.environment.close()
        for each in self.unmanaged_threads:
            if self.fixed_ports and self._runs_operator_code(each):
                each.join(self.poll_seconds)  # the end of its port may be ending it, and an interrupt would hit Python's clean-up
            if each.is_alive() and self._runs_operator_code(each):
                interrupt(each)
                each.join(EXIT_SECONDS)

    def _runs_operator_code(self, thread: threading.Thread) -> bool:
        """Return whether ``thread`` runs the operator's own code. A library's threads are kept for the next operator."""
        return self.environment.owns(getattr(_target_of(thread), "__module__", None) or "")

    def add_unmanaged_thread(self, thread: threading.Thread) -> None:
        """Also warn if the thread runs the operator's own code."""
        super().add_unmanaged_thread(thread)
        if self._runs_operator_code(thread):
            function = getattr(_target_of(thread), "__qualname__", "a function")
            limit = "its work is not awaited, and a repair that it would make may be missed; a kopf timer or daemon follows the cluster"
            self.warn(OWN_THREAD, f"{self.name} runs {function} in a thread on the real clock, so {limit}", function)


def _target_of(thread: threading.Thread) -> object:
    """Return the function that a ``Thread``, a ``Timer`` or a subclass runs."""
    target = getattr(thread, "_target", None) or getattr(thread, "function", None) or type(thread).run
    return target.func if isinstance(target, partial) else target
