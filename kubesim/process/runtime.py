"""One life of a process: its threads, their scheduling, and what has to end with it."""

import os
import random
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from queue import Empty, SimpleQueue  # bound before the patches replace it
from typing import Any

from kubesim.kernel.loop import Kernel
from kubesim.process.clock import Clock, real_seconds
from kubesim.process.current import ProcessError, current, open_runtimes, outside
from kubesim.process.loop import SteppedLoop
from kubesim.process.patches import patched
from kubesim.process.thread import ProcessThread, interrupt, serves_forever

# A thread that is silent for so long may be blocked in C code on a simulated server, so the servers run beside it from then on.
UNANNOUNCED_WAIT_SECONDS = 0.25
EXIT_SECONDS = 1.0  # for a killed thread to unwind, and again after it was interrupted


class Hang(ProcessError):
    """A round has used up its real time. The message is the stack of the thread that had the turn."""


class Runtime:
    """Runs threads in rounds. In a round each thread that can run gets the turn, oldest first, until all are blocked.

    Attributes:
        on_wake: Called when a thread may be able to run again; the owner then schedules a round.
        on_connect: Called with the port before the process connects to a loopback address.
        on_real_wait: Called from time to time while a thread waits for something real.
        servers: The event loops of simulated servers. They run whenever the threads are blocked.
        async_ports: The local ports of the connections that the process's event loops have made.
        listeners: The protocol factory and TLS context of each asyncio server of the process, by port.
        leftovers: Ends the subprocesses, servers and connections of the process.
        after_close: What is released once the threads have ended.
        free_threads: Threads that it has started and that run on the real clock.
        has_helpers: It has started a subprocess or such a thread, or waited for one.
        entropy: The source of ``uuid4`` and ``secrets``.
        is_suspended: No thread gets the turn.
        error: The first exception that has ended one of its threads.
    """

    adopts_threads = True  # the threads that it starts take turns too, and locks and new event loops wait in virtual time
    silence_seconds = 0.05  # between two calls of ``on_silence``

    def __init__(self, kernel: Kernel, name: str, clock: Clock, seed: int, on_wake: Callable[[], object]) -> None:
        self.kernel = kernel
        self.name = name
        self.clock = clock
        self.on_wake = on_wake
        self.on_connect: Callable[[int], object] = bool
        self.on_real_wait: Callable[[], object] = bool
        self.pid = os.getpid()
        self.servers: list[SteppedLoop] = []
        self.async_ports: set[int] = set()
        self.listeners: dict[int, tuple[Any, Any]] = {}
        self.leftovers = ExitStack()
        self.threads: list[ProcessThread] = []
        self.free_threads: list[threading.Thread] = []
        self.entropy = random.Random(seed)
        self.error: BaseException | None = None
        self.is_dead = self.is_suspended = self.is_in_round = self.has_helpers = False
        self._random_state = random.Random(seed + 1).getstate()
        self._signals: SimpleQueue[None] = SimpleQueue()
        self._is_serving_beside = self._must_close = False
        self.after_close = ExitStack()
        self.after_close.enter_context(patched())
        open_runtimes.append(self)
        self.after_close.callback(open_runtimes.remove, self)

    def start_thread(self, function: Callable[[], object]) -> ProcessThread:
        """Start a thread that calls ``function`` in its first turn."""
        with outside():
            thread = threading.Thread(target=function, name=f"kubesim-{self.name}", daemon=True)
            return self.adopt(thread, threading.Thread.start)

    def adopt(self, thread: threading.Thread, start: Callable[[threading.Thread], object]) -> ProcessThread:
        """Start a thread as one of the process's."""
        adopted = ProcessThread(self, thread)
        with outside():
            start(thread)
        self.threads.append(adopted)
        return adopted

    def on_error(self, thread: ProcessThread, error: BaseException) -> None:
        """An uncaught exception ends the process. As in Python, ``sys.exit`` in a further thread ends only that thread."""
        if not self.is_dead and not isinstance(error, SystemExit):
            self.error, self.is_dead = error, True

    def wake(self) -> None:
        """Ask for a round. A thread that has the turn need not: its round looks at all threads again."""
        if not self.is_dead and (current.thread is None or current.thread.runtime is not self):
            self.on_wake()

    def notify(self, thread: ProcessThread) -> None:
        """Tell the kernel's thread that ``thread`` has blocked or finished, or waits for something real."""
        self._signals.put(None)
        if self._is_serving_beside:
            for server in self.servers:
                with suppress(RuntimeError):  # a thread that hung may outlive the loop
                    server.call_soon_threadsafe(bool)
        elif not self.is_in_round and not self.is_dead:
            self.on_wake()

    def next_timer_ns(self) -> int | None:
        """When the first timeout of a blocked thread ends."""
        return min((each.deadline_ns for each in self.threads if each.deadline_ns is not None), default=None)

    def timers_ns(self) -> list[int]:
        """When all pending timers are due. An event loop that is blocked by a synchronous call runs none."""
        due = [each.deadline_ns for each in self.threads if each.loop is None and each.deadline_ns is not None]
        return due + [time_ns for each in self.threads if each.loop is not None for time_ns in each.loop.timers_ns()]

    # -- rounds

    def run_round(self, timeout: float) -> None:
        """Run the threads and the servers in turn until all are blocked. Raises Hang after ``timeout`` real seconds."""
        if self.pid != os.getpid():
            raise ProcessError(f"{self.name} cannot run in a forked process, which has none of its threads")
        try:
            with self._round():
                self._run_until_blocked(real_seconds() + timeout)
        finally:
            if self._must_close:
                self.close()

    @contextmanager
    def _round(self) -> Iterator[None]:
        """The process has a state of ``random`` of its own. The caller may be another process, whose patches must not act here."""
        caller, current.thread = current.thread, None
        outer_state = random.getstate()
        random.setstate(self._random_state)
        self.is_in_round = True
        try:
            yield
        finally:
            self.is_in_round = False
            self._random_state = random.getstate()
            random.setstate(outer_state)
            current.thread = caller

    def _run_until_blocked(self, deadline: float) -> None:
        for thread in [each for each in self.threads if each.is_running and not each.is_detached]:
            self._await(thread, deadline)
        self._run_each(deadline)
        has_run = True
        while has_run:
            self._serve()
            has_run = self._run_each(deadline)

    def _run_each(self, deadline: float) -> bool:
        """Give each thread that can run the turn; return whether there was one."""
        has_run = False
        for thread in [*self.threads]:
            while not self.is_dead and not self.is_suspended and thread.can_run(self.clock.now_ns()):
                has_run = True
                self._run(thread, deadline)
                if not thread.needs_server:
                    break
                self._serve()  # a request that is answered at once does not let other threads in
            if thread.is_finished:
                self._reap(thread)
        return has_run

    def _run(self, thread: ProcessThread, deadline: float) -> None:
        if real_seconds() > deadline:
            raise Hang(thread.stack())
        self.clock.read_count = 0
        thread.resume()
        self._await(thread, deadline)

    def _serve(self) -> None:
        for server in self.servers:
            if not server.is_running():
                server.run_until_idle()

    def _await(self, thread: ProcessThread, deadline: float) -> None:
        """Wait until the thread hands the turn back, or ``on_silence`` says to go on without it."""
        self._wait(thread, min(UNANNOUNCED_WAIT_SECONDS, deadline - real_seconds()), until_real_wait=True)
        while thread.is_running and not self.is_dead:
            if real_seconds() > deadline:
                raise Hang(thread.stack())
            self.on_real_wait()
            self._serve_beside(thread, deadline)
            if thread.is_running and self.on_silence(thread):
                return

    def _wait(self, thread: ProcessThread, seconds: float, until_real_wait: bool = False) -> None:
        end = real_seconds() + seconds
        while thread.is_running and not (until_real_wait and thread.waits_outside):
            try:
                self._signals.get(timeout=max(end - real_seconds(), 0))
            except Empty:
                return

    def _serve_beside(self, thread: ProcessThread, deadline: float) -> None:
        """Answer requests while a thread runs, until it blocks or the servers have been silent for a while."""
        servers = [each for each in self.servers if not each.is_running()]
        if not servers:
            self._wait(thread, self.silence_seconds)
        self._is_serving_beside = True
        try:
            for server in servers:
                server.run_until_idle(self.silence_seconds, deadline, lambda: thread.is_running)
        finally:
            self._is_serving_beside = False

    def on_silence(self, thread: ProcessThread) -> bool:
        """Whether to go on without a thread that still runs: it waits for a helper, whose request needs virtual time to pass."""
        return self.has_helpers and any(server.has_open_requests() for server in self.servers)

    def _reap(self, thread: ProcessThread) -> None:
        thread.thread.join(EXIT_SECONDS)
        self.threads.remove(thread)

    # -- the end

    def close(self) -> None:
        """Kill the process and wait for its threads to unwind. In the middle of a round, that happens at the round's end."""
        self.is_dead = self._must_close = True
        if self.is_in_round:
            return
        self._must_close = False
        with self.after_close, self._round():
            if self.pid != os.getpid():
                return
            self.leftovers.close()  # a thread may be waiting for its subprocess
            while self.threads:
                self._unwind(self.threads[-1])
            self.leftovers.close()
            for server in [each for each in self.free_threads if serves_forever(each)]:  # its socket is closed now
                server.join(EXIT_SECONDS)

    def _unwind(self, thread: ProcessThread) -> None:
        if not thread.is_running and not thread.is_finished:
            thread.resume()
            self._wait(thread, EXIT_SECONDS)
        if thread.is_running:
            interrupt(thread.thread)
            self._wait(thread, EXIT_SECONDS)
        if thread.is_running:  # it is blocked in C code, and ends when that returns
            self.threads.remove(thread)
        elif thread.is_finished:
            self._reap(thread)
