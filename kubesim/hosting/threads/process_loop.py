"""The asyncio event loop of a simulated process.

Where an ordinary loop would sleep, this one blocks its thread and yields to the simulation, which resumes it when a socket is ready or a
timer is due in virtual time.
"""

import asyncio
import signal
import socket
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any
from weakref import WeakSet

from kubesim.hosting.threads import call_sites
from kubesim.hosting.threads.clock import real_seconds, whole_microseconds_ns
from kubesim.hosting.threads.current import Killed, current, outside_process
from kubesim.hosting.threads.executor import ExecutorSlots, ExecutorThreads
from kubesim.hosting.threads.loop import SteppedLoop
from kubesim.hosting.threads.thread import RealWait
from kubesim.hosting.threads.variables import LOOPBACK

CANCELLATIONS_MAX = 50  # how often ``close`` cancels the remaining tasks, since a task may catch its cancellation and wait again
SUBPROCESS_SECONDS = 20  # of real time; a subprocess that runs longer is taken for a server, and the clock goes on


class ProcessLoop(SteppedLoop):
    """An event loop in a thread of ``runtime``, the process's thread scheduler."""

    def __init__(self, runtime: Any) -> None:
        self.runtime = runtime
        self._is_closing = False
        self._executor_calls: dict[asyncio.Future[Any], None] = {}  # an ordered set of the calls in progress
        self._executor_threads = ExecutorThreads(runtime)
        self._executor_slots = ExecutorSlots(runtime.pool_size)
        self._spawned_tasks: set[asyncio.Task[Any]] = set()
        self._subprocesses: WeakSet[asyncio.SubprocessTransport] = WeakSet()
        self._subprocess_deadlines: dict[asyncio.SubprocessTransport, float] = {}
        super().__init__(runtime.clock.monotonic, runtime.wake)

    def wait_for_events(self, select: Callable[[float], Any], timeout: float | None) -> Any:
        """Wait in virtual time for a socket, a timer or a callback from another thread."""
        if self._is_closing:
            return super().wait_for_events(select, timeout)
        thread = current.thread
        events = select(0)
        # ``reach_next_timer`` advances the loop's time to the next timer, and returns True, if that is due within the clock's resolution.
        if events or timeout == 0 or self.reach_next_timer():
            return events
        if self._awaits_subprocess():
            thread.check_alive()
            thread.begin_real_wait()
            pids = tuple(each.get_pid() for each in self._subprocess_deadlines)
            with thread.waiting(RealWait(pids=pids)), outside_process():
                return select(self.runtime.poll_seconds)
        callbacks, timers = self._ready, self._scheduled
        thread.loop = self
        try:
            deadline_ns = self._time_ns(timers[0].when()) if timers else None
            # Yield to the simulation until a callback or a socket is ready, or until the deadline. ``select(0)`` polls without waiting.
            thread.block(lambda: callbacks or select(0), deadline_ns)
        finally:
            thread.loop = None
        self.reach_next_timer()
        return select(0)

    def _awaits_subprocess(self) -> bool:
        """Whether the clock has to wait for a subprocess. One that is past its deadline gets a warning, and is no longer awaited."""
        for transport, deadline in [*self._subprocess_deadlines.items()]:
            if transport.get_returncode() is None:
                if real_seconds() < deadline:
                    return True
                wait = f"waited more than {SUBPROCESS_SECONDS} s for a subprocess"
                self.runtime.warn("slow-call", f"{self.runtime.name} {wait}, and its clock moved on meanwhile")
            del self._subprocess_deadlines[transport]
        return False

    async def _make_subprocess_transport(self, *arguments: Any, **options: Any) -> Any:
        """Start a subprocess, and let the clock wait for it. asyncio's thread that reports its exit has to run freely for that."""
        transport = await super()._make_subprocess_transport(*arguments, **options)  # type: ignore[misc]
        self._subprocesses.add(transport)
        if not self.runtime.adopts_threads:
            self._subprocess_deadlines[transport] = real_seconds() + SUBPROCESS_SECONDS
        return transport

    def _write_to_self(self) -> None:
        """``call_soon_threadsafe`` calls this to end the loop's sleep."""
        self.runtime.wake()

    def timers_ns(self) -> list[int]:
        """When the pending timers are due, as Unix times."""
        return [self._time_ns(when) for when in self.timers()]

    def _time_ns(self, when: float) -> int:
        return self.runtime.clock.origin_ns + whole_microseconds_ns(when)

    def create_task(self, coroutine: Any, **options: Any) -> "asyncio.Task[Any]":  # type: ignore[override]
        """Start a task. An assertion that fails in it counts even if nothing awaits it."""
        frames = self.runtime.find_call_site()
        with call_sites.as_origin(frames) if frames else nullcontext():
            task = super().create_task(coroutine, **options)
        task.add_done_callback(self._check_outcome)
        return task

    def _check_outcome(self, future: "asyncio.Future[Any]") -> None:
        self.runtime.check_error(future._exception)  # ``exception()`` would keep asyncio from logging an error that nothing retrieves

    def spawn(self, coroutine: Any) -> "asyncio.Task[Any]":
        """Start a task, and keep a reference to it so that it is not garbage collected."""
        task = self.create_task(coroutine)
        self._spawned_tasks.add(task)
        task.add_done_callback(self._spawned_tasks.discard)
        return task

    async def create_server(self, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:  # type: ignore[override]
        """Start a server. One that would listen on all interfaces listens only on loopback."""
        if options.get("sock") is None and host in (None, "", "0.0.0.0", "::"):
            host = LOOPBACK
        server = await super().create_server(factory, host, port, **options)
        self.runtime.cleanups.callback(server.close)
        # Record the protocol factory and the TLS context by port, so that the simulation can connect to this server.
        self.runtime.listeners |= {each.getsockname()[1]: (factory, options.get("ssl")) for each in server.sockets}
        return server

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Connect a socket, and record its local port, by which the simulated API server recognizes this process's asyncio connections."""
        await super().sock_connect(sock, address)
        if sock.family == socket.AF_INET:
            self.runtime.async_ports.add(sock.getsockname()[1])

    def add_signal_handler(self, *_: Any) -> None:  # type: ignore[override]
        """Do nothing, because a simulated process receives no signals."""

    def call_at(self, when: float, callback: Any, *arguments: Any, context: Any = None) -> asyncio.TimerHandle:  # type: ignore[override]
        """Set a timer, but cancel the one that kopf (the operator framework) sets to kill the whole interpreter if it is slow to exit."""
        timer = super().call_at(when, callback, *arguments, context=context)
        if callback is signal.pthread_kill:
            timer.cancel()
        return timer

    def run_in_executor(self, executor: Any, func: Any, *arguments: Any) -> Any:  # type: ignore[override]
        """Make a call in another thread of the process. Of ``executor``, only the size counts."""
        future = self.create_future()
        if self.runtime.is_dead:
            future.cancel()
            return future
        self._executor_calls[future] = None
        future.add_done_callback(self._executor_calls.pop)
        executor = executor or self._default_executor  # type: ignore[attr-defined]
        origin = call_sites.with_origin(self.runtime.find_call_site())

        def start() -> None:
            if future.cancelled() or self.runtime.is_dead:
                self.call_soon(self._executor_slots.release, executor)
            else:
                thread = self._executor_threads.submit(partial(self._execute, executor, future, partial(func, *arguments)))
                thread.origin = origin

        self._executor_slots.acquire(executor, start)
        return future

    def _execute(self, executor: object, future: "asyncio.Future[Any]", function: Callable[[], object]) -> None:
        try:
            finish = partial(future.set_result, function())
        except Killed:
            raise
        except BaseException as error:
            self.runtime.check_error(error)
            finish = partial(future.set_exception, RuntimeError(repr(error)) if isinstance(error, StopIteration) else error)

        def finish_unless_cancelled() -> None:
            self._executor_slots.release(executor)
            if not future.done():
                finish()

        with suppress(RuntimeError):  # the loop is closed
            self.call_soon_threadsafe(finish_unless_cancelled)

    def run_to_end(self, coroutine: Any) -> Any:
        """Run a coroutine as ``asyncio.run`` does, and close the loop."""
        asyncio.set_event_loop(self)
        try:
            return self.run_until_complete(coroutine)
        finally:
            asyncio.set_event_loop(None)
            self.close()

    def close(self) -> None:
        """End the subprocesses and tasks that are left and close the connections, without letting time pass."""
        if self.is_closed() or self.is_running():
            super().close()
            return
        self._is_closing = True
        self.set_exception_handler(lambda loop, context: None)
        try:
            for transport in self._subprocesses:
                transport.close()
            self._cancel_all()
            self.spawn(self.shutdown_asyncgens())
            self.abort_connections()
            self.run_until_idle()
        finally:
            super().close()

    def _cancel_all(self) -> None:
        for future in [*self._executor_calls]:  # a task may shield such a call from its own cancellation
            future.cancel()
        for _ in range(CANCELLATIONS_MAX):
            if not self.cancel_tasks():
                return
            with suppress(SystemExit, KeyboardInterrupt):
                self.run_until_idle()
