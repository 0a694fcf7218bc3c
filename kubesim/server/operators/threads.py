"""The event loop of an operator, whose executor threads run one at a time and sleep in the cluster's time."""

import asyncio
import ctypes
import os
import random
import signal
import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

from kubesim.kernel.time import MICROSECOND, SECOND
from kubesim.server.operators.endpoint import HOST
from kubesim.server.operators.loop import SteppedLoop


class Killed(BaseException):
    """Unwinds a thread of an operator that is dead."""


class _Current(threading.local):
    """The operator's loop, and the thread object with a virtual ``sleep``; None in all other threads."""

    loop: "OperatorLoop | None" = None
    thread: Any = None


current = _Current()


class OperatorLoop(SteppedLoop):
    """Starts a thread for each ``run_in_executor``, but only while the loop is idle and no other such thread runs.

    ``clock`` counts from the Unix time ``epoch``, and ``on_output`` gets each text that the operator logs or prints, with its level.
    The local ports of the loop's own connections are added to ``ports``.

    Attributes:
        entropy: The source of ``uuid4`` and ``secrets``.
        listeners: The protocol factory and TLS context of each of its servers, by port.
        leftovers: Closes the servers and ends the processes that the operator has started.
        own_threads: The threads that the operator or its libraries have started.
    """

    def __init__(self, clock: Callable[[], float], epoch: int, ports: set[int], on_output: Callable[[str, int], object]) -> None:
        super().__init__(clock)
        self.epoch = epoch
        self.on_output = on_output
        self.pid = os.getpid()
        self.entropy = random.Random(0)
        self.listeners: dict[int, tuple[Any, Any]] = {}
        self.leftovers = ExitStack()
        self.own_threads: list[threading.Thread] = []
        self.workers: list[Worker] = []
        self.runnable: deque[Worker] = deque()
        self.running: set[Worker] = set()
        self._changed = threading.Condition()
        self.is_dead = False
        self._ports = ports
        self._spawned: set[asyncio.Task[Any]] = set()

    def unix_time_ns(self) -> int:
        """What the operator's wall clock shows."""
        return self.epoch * SECOND + round(self.time() * 1e6) * MICROSECOND

    async def create_server(self, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:  # type: ignore[override]
        """Listen, on loopback in place of all interfaces."""
        if options.get("sock") is None and host in (None, "", "0.0.0.0", "::"):
            host = HOST
        server = await super().create_server(factory, host, port, **options)
        self.leftovers.callback(server.close)
        self.listeners |= {each.getsockname()[1]: (factory, options.get("ssl")) for each in server.sockets}
        return server

    def spawn(self, work: Any) -> "asyncio.Task[Any]":
        """Start a task and keep it alive."""
        task = self.create_task(work)
        self._spawned.add(task)
        task.add_done_callback(self._spawned.discard)
        return task

    def add_signal_handler(self, *_: Any) -> None:  # type: ignore[override]
        """Do nothing: the operator is sent no signals."""

    def run_in_executor(self, executor: Any, function: Any, *arguments: Any) -> Any:  # type: ignore[override]
        """Queue a call for a thread of its own."""
        worker = Worker(self, lambda: function(*arguments))
        self.workers = [*(each for each in self.workers if each.is_alive()), worker]
        self.runnable.append(worker)
        worker.start()
        return worker.future

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Connect a socket."""
        await super().sock_connect(sock, address)
        if sock.family == socket.AF_INET:
            self._ports.add(sock.getsockname()[1])

    def call_at(self, when: float, callback: Any, *arguments: Any, context: Any = None) -> asyncio.TimerHandle:  # type: ignore[override]
        """Set a timer, except the one with which kopf kills the whole process ten minutes after it began to exit."""
        timer = super().call_at(when, callback, *arguments, context=context)
        if callback is signal.pthread_kill:
            timer.cancel()
        return timer

    def run_with_workers(self) -> None:
        """Run the loop and the workers in turn until all are idle or blocked."""
        self.run_until_idle()
        is_first = True
        while self.runnable or is_first:
            is_first = False
            with self._changed:
                if self.runnable:
                    self.runnable.popleft().resume()
                if self.running:
                    self._changed.wait()
            self.run_until_idle()

    def carry_on(self, worker: "Worker | None" = None) -> None:
        """Stop waiting: ``worker`` has finished or sleeps, or (None) those that run are blocked on the cluster."""
        with self._changed:
            self.running -= {worker}
            self._changed.notify()


class Worker(threading.Thread):
    """One call in an executor."""

    def __init__(self, loop: OperatorLoop, function: Callable[[], Any]) -> None:
        super().__init__(name="kubesim-handler", daemon=True)
        self.loop = loop
        self.future = loop.create_future()
        self._function = function
        self._turn = threading.Semaphore(0)

    def resume(self) -> None:
        """Let the thread run."""
        self.loop.running.add(self)
        self._turn.release()

    def run(self) -> None:
        """Make the call and pass its outcome to the loop."""
        current.loop, current.thread = self.loop, self
        try:
            self._wait_for_turn()
            outcome = self._function()
        except Killed:
            self._yield(self.future.cancel)
        except BaseException as error:
            self._yield(self._finish, self.future.set_exception, RuntimeError(repr(error)) if isinstance(error, StopIteration) else error)
        else:
            self._yield(self._finish, self.future.set_result, outcome)

    def _finish(self, setter: Callable[[Any], None], outcome: Any) -> None:
        if not self.future.done():
            setter(outcome)

    def sleep(self, seconds: float | None, event: asyncio.Event | None = None) -> None:
        """Block this thread for some of the loop's time, or until ``event`` is set."""
        self._yield(self._begin_sleep, seconds, event or asyncio.Event())
        self._wait_for_turn()

    def _begin_sleep(self, seconds: float | None, event: asyncio.Event) -> None:
        task = self._sleep = self.loop.create_task(event.wait())
        task.add_done_callback(lambda _: self.loop.runnable.append(self))
        if seconds is not None:
            self.loop.call_later(seconds, task.cancel)

    def _yield(self, callback: Callable[..., object], *arguments: Any) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self.loop.call_soon_threadsafe(callback, *arguments)
        self.loop.carry_on(self)

    def _wait_for_turn(self) -> None:
        self._turn.acquire()
        if self.loop.is_dead:
            raise Killed


def interrupt(thread: threading.Thread) -> None:
    """Raise ``Killed`` in a thread as soon as it executes Python code."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident or 0), ctypes.py_object(Killed))
