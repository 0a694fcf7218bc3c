"""The cooperative thread scheduler of a simulated process.

The process's threads are real threads, but only one of them runs at a time, and the simulation waits while it does. That keeps runs
deterministic. The simulation calls ``run_round``, which alternates between two steps until every thread is blocked:

1. Resume each runnable thread, oldest first, and wait until it blocks again, for example in ``time.sleep`` or on a lock.
2. Run the simulated servers, such as the apiserver's HTTP endpoint, so that they answer the threads' requests.

A thread can also block in *real* time, in C code or on a subprocess. It may then be waiting for a simulated server, so in this one case the
servers run concurrently with it, and the clock waits. Only if that subprocess has an open request, which may need virtual time, is the
thread *left behind*: the round goes on without it. During an outage it is also *parked*: no round waits for it until the outage ends.
"""

import gc
import os
import random
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from queue import Empty, SimpleQueue  # imported now, before ``patched`` replaces it with a virtual-time version
from typing import Any

from kubesim._core.kernel import lock_hooks
from kubesim.hosting.contract import CallSite
from kubesim.hosting.failures import failed_assertion
from kubesim.hosting.real_clusters import Guard
from kubesim.hosting.threads.children import Children
from kubesim.hosting.threads.clock import Clock, real_seconds
from kubesim.hosting.threads.current import ProcessError, current, open_runtimes, outside_process
from kubesim.hosting.threads.debuggers import BreakpointTimer
from kubesim.hosting.threads.loop import SteppedLoop
from kubesim.hosting.threads.patches import for_round, locks, patched
from kubesim.hosting.threads.thread import FOR_HOLDER, FOR_SIGNAL, ProcessThread, interrupt, runs_socketserver, watches_subprocess
from kubesim.kernel.loop import Kernel

# A thread that has not yielded after this many real seconds may be blocked in C code, waiting for a simulated server. From then on, the
# servers run concurrently with it.
ASSUME_BLOCKED_SECONDS = 0.25
EXIT_SECONDS = 1.0  # how long to wait for a killed thread to unwind, and again after interrupting it
EXIT_SLICES = 20
DEFAULT_POOL_SIZE_MIN = 5  # by default, a ``ThreadPoolExecutor`` has four more threads than the machine has processors


class Hang(ProcessError):
    """A round has exceeded its real-time limit. The message is the stack of the thread that was running."""

    def __init__(self, stack: str) -> None:
        super().__init__(stack + locks.unknown_locks_note())


class Runtime:
    """Owns the threads and resources of a process, from one start until it exits or is killed."""

    # Whether the threads that the process starts are scheduled here too, and its conditions and new event loops wait in virtual time.
    adopts_threads = True
    poll_seconds = 0.05  # the real time between two checks of whether to go on without a thread

    def __init__(self, kernel: Kernel, name: str, clock: Clock, seed: int, on_wake: Callable[[], object]) -> None:
        self.kernel = kernel
        self.name = name
        self.clock = clock
        self.pid = os.getpid()  # to detect a fork
        self.driver_ident = threading.get_ident()  # the thread that has run the last round

        # Callbacks for the owner of this runtime.
        self.on_wake = on_wake  # a thread may be able to run again, so the owner should schedule a round
        self.on_connect: Callable[[int], object] = lambda port: None  # the process is about to connect to this loopback port
        self.on_real_wait: Callable[[], object] = lambda: None  # called periodically while a thread waits in real time
        self.on_logged_error: Callable[[str, str], object] = lambda *_: None  # gets the template and the text of a log record
        self.on_failed_assertion: Callable[[BaseException], object] = self._end_with
        self.find_call_site: Callable[[], CallSite] = tuple  # called in a thread that sends to a simulated server
        self.survives: Callable[[Exception], bool] = lambda error: False  # whether the error of a secondary thread ends only that thread
        self.has_slow_requests: Callable[[], bool] = lambda: False  # whether a fault or a simulated network may delay its requests
        self.is_held_up: Callable[[], bool] = lambda: False  # whether the current outage has held one of its requests
        self.released_ns: Callable[[], int] = lambda: -1  # when its held requests were last released
        self.serve_held_requests: Callable[[Callable[[], bool]], object] = lambda is_done: None  # see ``HeldRequests.serve_until``
        self.warn: Callable[..., object] = lambda *_: None  # its ``Program.warn``
        self.activated: Callable[[], AbstractContextManager[object]] = nullcontext  # swaps in its variables and modules for a round

        # Threads and connections.
        self.threads: list[ProcessThread] = []
        self.unmanaged_threads: list[threading.Thread] = []  # started by the process, but running freely on the real clock
        self.children = Children()  # the subprocesses that ``threads`` have started
        self.guard = Guard(name)  # its owner sets the kubeconfig
        self.anyio_pool: object = None  # see ``patches/thread_pools.py``
        self.servers: list[SteppedLoop] = []  # the event loops of the simulated servers
        self.async_ports: set[int] = set()  # the local ports of the connections that the process's event loops have made
        self.listeners: dict[int, tuple[Any, Any]] = {}  # the process's asyncio servers: port -> (protocol factory, TLS context)
        self.mock_addresses: dict[tuple[str, int], tuple[str, int]] = {}  # where a host name and a port lead
        self.bound_sockets: set[socket.socket] = set()
        self.fixed_ports: set[int] = set()  # the ports that it has bound by their number

        # Seeded randomness.
        self.entropy = random.Random(seed)  # for ``uuid4`` and ``secrets``
        self.random = random.Random(seed + 1)  # behind the functions of the ``random`` module

        # Scheduling state.
        self.error: BaseException | None = None  # the first exception that has ended one of the threads
        self.is_dead = False  # the process has failed or was killed
        self.is_suspended = False  # the process is paused, so no thread is resumed
        self.is_in_round = False
        self._signals: SimpleQueue[None] = SimpleQueue()  # ``notify`` puts an item here to wake ``_wait``
        self._is_serving_concurrently = False
        self._parked: list[ProcessThread] = []
        self.timeout = self._deadline = 0.0  # of the current round, in real seconds
        self._stops = BreakpointTimer()
        self._must_close = False  # ``close`` was called during the current round

        # What ``close`` releases.
        self.cleanups = ExitStack()  # ends the process's servers and connections
        self.after_close = ExitStack()  # runs once the threads have ended
        self.after_close.enter_context(patched())  # patches the standard library to use virtual time, until the process is closed
        self.after_close.callback(self._close_bound_sockets)
        self.after_close.callback(self.guard.close)
        open_runtimes.append(self)
        self.after_close.callback(open_runtimes.remove, self)

    def start_thread(self, function: Callable[[], object]) -> ProcessThread:
        """Start a thread of the process. It calls ``function`` when it is first resumed."""
        with outside_process():
            thread = threading.Thread(target=function, name=f"kubesim-{self.name}", daemon=True)
            return self.adopt(thread, threading.Thread.start)

    def adopt(self, thread: threading.Thread, start: Callable[[threading.Thread], object]) -> ProcessThread:
        """Put a new thread under this scheduler's control, and start it with ``start``."""
        adopted = ProcessThread(self, thread)
        with outside_process():
            start(thread)
        self.threads.append(adopted)
        return adopted

    def add_unmanaged_thread(self, thread: threading.Thread) -> None:
        """Note a new thread of the process that runs on the real clock."""
        self.unmanaged_threads.append(thread)

    @property
    def has_worker_threads(self) -> bool:
        """Whether a thread that the process has started on the real clock is alive, apart from servers."""
        return any(each.is_alive() and not runs_socketserver(each) for each in self.unmanaged_threads)

    def pool_size(self, executor: object) -> int | None:
        """Return how many calls an executor makes at once. A size that may be the default is no limit, since it depends on the machine."""
        size = getattr(executor, "_max_workers", DEFAULT_POOL_SIZE_MIN)
        return size if size < DEFAULT_POOL_SIZE_MIN else None

    def has_delayed_thread(self, besides: ProcessThread) -> bool:
        """Whether another thread waits for a delayed request, for its next attempt in an outage, or for a lock that is free again."""
        is_held_up = self.is_held_up()
        if not is_held_up and self.released_ns() != self.kernel.now_ns and not self.has_slow_requests():
            return False
        for each in self.threads:
            is_sleeping = each.deadline_ns is not None and each.loop is None
            awaits_next_attempt = is_held_up and is_sleeping
            if each is not besides and (_awaits_response(each) or _has_free_lock(each) or awaits_next_attempt):
                return True
        return False

    def on_error(self, thread: ProcessThread, error: BaseException) -> None:
        """Handle an uncaught exception. As in Python, ``sys.exit`` in a secondary thread ends only that thread."""
        self.check_error(error)
        if self.is_dead or isinstance(error, SystemExit):
            return
        is_main = thread is self.threads[0]
        if is_main or not isinstance(error, Exception) or not self.survives(error):
            self._end_with(error)

    def check_error(self, error: BaseException | None) -> None:
        """Report the failed assertion, if any, in an exception that may never reach the test."""
        assertion = failed_assertion(error)
        if assertion is not None and not self.is_dead:
            self.on_failed_assertion(assertion)

    def _end_with(self, error: BaseException) -> None:
        self.error = error
        self.is_dead = True

    def wake(self) -> None:
        """Request a round. Does nothing if called by a thread of this process, because the current round checks all threads again."""
        caller = current.thread  # None unless the calling thread belongs to a simulated process
        is_own_thread = caller is not None and caller.runtime is self
        if not self.is_dead and not is_own_thread:
            self.on_wake()

    def notify(self, thread: ProcessThread) -> None:
        """Wake the scheduler, because ``thread`` has blocked, has finished, or has begun to wait in real time."""
        is_in_round = self.is_in_round  # read first, since the signal may let the round end
        self._signals.put(None)
        if self._is_serving_concurrently:
            for server in self.servers:
                with suppress(RuntimeError):  # a thread that hung may outlive the loop
                    server.call_soon_threadsafe(lambda: None)  # wakes the server's loop
        elif not is_in_round and not self.is_dead:
            self.on_wake()

    def next_timer_ns(self) -> int | None:
        """When the first timeout of a blocked thread ends."""
        return min((each.deadline_ns for each in self.threads if each.deadline_ns is not None), default=None)

    def timers_ns(self) -> list[int]:
        """Return when all pending timers are due. The timers of an event loop that is stuck in a blocking call are left out."""
        thread_timeouts = [each.deadline_ns for each in self.threads if each.loop is None and each.deadline_ns is not None]
        loop_timers = [time_ns for each in self.threads if each.loop is not None for time_ns in each.loop.timers_ns()]
        return thread_timeouts + loop_timers

    # -- rounds

    def run_round(self, timeout: float) -> None:
        """Alternate between the threads and the servers until all are blocked. Raises Hang after ``timeout`` real seconds."""
        if self.pid != os.getpid():
            raise ProcessError(f"{self.name} cannot run in a forked process, which has none of its threads")
        try:
            with self.activated(), self._round():
                self.timeout = timeout
                self._stops.checked_seconds = real_seconds()
                self._deadline = self._stops.checked_seconds + timeout
                self._run_until_blocked()
            # A thread that was left behind may have yielded after the round last looked at it.
            if any(each.is_left_behind and self._can_run(each) for each in self.threads):
                self.on_wake()
        finally:
            if self._must_close:
                self.close()

    def serve_between_rounds(self, serve: Callable[[], object]) -> None:
        """Run a server that closes with this process. A fault at a request may kill the process, so ``close`` waits as in a round."""
        was_in_round = self.is_in_round
        self.is_in_round = True
        try:
            serve()
        finally:
            self.is_in_round = was_in_round
            if self._must_close:
                self.close()

    @contextmanager
    def _round(self) -> Iterator[None]:
        """Clear ``current.thread``: the caller may be a thread of another process, and the scheduler needs the unpatched functions."""
        self.is_in_round = True
        self.driver_ident = threading.get_ident()
        try:
            with outside_process(), for_round():
                yield
        finally:
            self.is_in_round = False

    def _run_until_blocked(self) -> None:
        if self._parked and not self.is_held_up():
            # A subprocess needs no other thread. So it is awaited first, and its thread then gets its turn in the usual order.
            self._parked = [each for each in self._parked if each.is_running and not _awaits_subprocess(each)]
        # First wait for threads that are still running from an earlier round. A detached thread waits in real time, and is not waited for.
        still_running = [each for each in self.threads if each.is_running and not each.is_detached]
        awaited = [each for each in still_running if each not in self._parked]
        for thread in awaited:
            self._wait_for_yield(thread)
        self._run_threads_and_servers()
        while self._parked and self._wait_for_parked_thread():
            self._run_threads_and_servers()

    def _wait_for_parked_thread(self) -> bool:
        """After an outage, wait until a parked thread yields, and return whether one has. Any of them may be the next to get a lock."""
        first = self._parked[0]
        if self.is_suspended or self.is_held_up() or (self.has_slow_requests() and self.has_delayed_thread(besides=first)):
            return False
        while not self.is_dead and all(each.is_running for each in self._parked):
            if self._is_past_deadline(first):
                raise Hang(first.stack())
            self._serve_concurrently(first)
            if _may_be_left_behind(first) and (self._needs_virtual_time(first) or self.should_detach(first)):
                self._parked.remove(first)
                break
        self._parked = [each for each in self._parked if each.is_running]
        return not self.is_dead

    def _run_threads_and_servers(self) -> None:
        self._run_runnable_threads()
        has_run = True
        while has_run:
            self._run_servers()
            has_run = self._run_runnable_threads()

    def _run_runnable_threads(self) -> bool:
        """Run each thread that is not blocked, and return whether there was any."""
        has_run = False
        for thread in [*self.threads]:
            while self._can_run(thread):
                has_run = True
                self._run_thread(thread)
                if _has_free_lock(thread):
                    continue  # a server that ran concurrently may have held the lock for a moment, which must not change the order
                if not thread.needs_server:
                    break
                self._run_servers()  # if the server responds at once, this thread continues before any other
            if thread.is_finished:
                self._reap(thread)
        return has_run

    def _can_run(self, thread: ProcessThread) -> bool:
        return not self.is_dead and not self.is_suspended and thread.can_run(self.clock.now_ns())

    def _run_thread(self, thread: ProcessThread) -> None:
        if self._is_past_deadline(thread):
            raise Hang(thread.stack())
        self.clock.read_count = 0  # the clock counts its reads to detect a thread that busy-waits on it
        thread.resume()
        self._wait_for_yield(thread)

    def _run_servers(self) -> None:
        for server in self.servers:
            if not server.is_running():
                server.run_until_delivered()

    def _wait_for_yield(self, thread: ProcessThread) -> None:
        """Wait until the thread blocks or finishes, or the round has to go on without it. Raises Hang at the round's deadline."""
        # A short turn may pass the deadline. The thread is then killed while it is blocked, and cannot race with the clean-up.
        self._wait(thread, ASSUME_BLOCKED_SECONDS, until_real_wait=True)
        # If the thread is still running now, it may be waiting in real time for a simulated server.
        while thread.is_running and not self.is_dead:
            if self._is_past_deadline(thread):
                if thread.real_wait is FOR_HOLDER and self.adopts_threads:
                    self.stop_waiting_for_holder(thread)
                else:
                    self._park_at_deadline(thread)
                    return
            self.on_real_wait()
            self._serve_concurrently(thread)
            if _may_be_left_behind(thread) and self._needs_virtual_time(thread):
                self._leave_behind(thread, is_parked=self.is_held_up())
                return
            if _may_be_left_behind(thread) and self.should_detach(thread):
                thread.is_detached = True
                self._leave_behind(thread, is_parked=False)
                return
        if thread.is_running and thread.real_wait is None:  # the process died in this turn; ``unwind`` would interrupt its clean-up at once
            self._wait_for_exit(thread)

    def _is_past_deadline(self, thread: ProcessThread) -> bool:
        """Whether the round has used up its real time, apart from the stops of a debugger."""
        now_seconds = real_seconds()
        self.extend_round(self._stops.seconds_since_last_check(thread, now_seconds))
        return now_seconds > self._deadline

    def _leave_behind(self, thread: ProcessThread, is_parked: bool) -> None:
        thread.is_left_behind = True
        if is_parked and thread not in self._parked:
            self._parked.append(thread)

    def _park_at_deadline(self, thread: ProcessThread) -> None:
        """Raise Hang, unless the thread may wait for a delayed request in a way that cannot be seen, as through a file lock."""
        if not self.is_held_up() and not self.has_delayed_thread(besides=thread):
            raise Hang(thread.stack())
        self._go_on_after(f"kept running for {self.timeout:g} s of real time while a fault delayed one of its requests", thread)
        self._leave_behind(thread, is_parked=True)

    def extend_round(self, seconds: float) -> None:
        """Leave some real time out of the current round's ``timeout``."""
        self._deadline += seconds

    def stop_waiting_for_holder(self, thread: ProcessThread) -> None:
        """Make a thread wait for its lock in virtual time, since the holder may itself be waiting for the simulation."""
        self._go_on_after(f"waited for {self.timeout:g} s of real time for a lock that a thread on the real clock held", thread)
        thread.has_waited_too_long = True

    def _go_on_after(self, wait: str, thread: ProcessThread) -> None:
        self.warn("slow-call", f"{self.name} {wait}, and its clock moved on meanwhile\n{thread.stack()}".rstrip())
        self._deadline = real_seconds() + self.timeout

    def _needs_virtual_time(self, thread: ProcessThread) -> bool:
        """Whether a running thread waits in real time for something that waits for a simulated server."""
        if thread.real_wait is FOR_SIGNAL and (any(map(_awaits_response, self.threads)) or self.has_delayed_thread(besides=thread)):
            return True
        return any(server.is_awaited_by(thread) for server in self.servers)

    def _wait(self, thread: ProcessThread, seconds: float, until_real_wait: bool = False) -> None:
        """Wait up to ``seconds`` of real time until the thread stops running or, with ``until_real_wait``, begins to wait in real time."""
        end = real_seconds() + seconds
        while thread.is_running and not (until_real_wait and thread.is_in_real_wait):
            try:
                self._signals.get(timeout=max(end - real_seconds(), 0))
            except Empty:
                return

    def _serve_concurrently(self, thread: ProcessThread) -> None:
        """Serve requests while a thread runs, until it blocks or the servers have been idle for ``poll_seconds``."""
        servers = [each for each in self.servers if not each.is_running()]
        if not servers:
            self._wait(thread, self.poll_seconds)
        self._is_serving_concurrently = True
        try:
            for server in servers:
                server.run_until_idle(self.poll_seconds, self._deadline, lambda: thread.is_running)
        finally:
            self._is_serving_concurrently = False

    def should_detach(self, thread: ProcessThread) -> bool:
        """A hook for subclasses: whether this round and the later ones should go on without a thread that is still running."""
        return False

    def _reap(self, thread: ProcessThread) -> None:
        thread.thread.join(EXIT_SECONDS)
        if thread in self.threads:
            self.threads.remove(thread)
        # If it has left a lock for another thread to release, the waiters decide again how to wait.
        for runtime in open_runtimes:
            if runtime is not self and any(_awaits_lock_of(each, thread) for each in runtime.threads):
                runtime.wake()

    # -- termination

    def release_ports(self) -> None:
        """Free the ports of a dead process. Each socket keeps a valid descriptor, since its owner has yet to close it."""
        for sock in [*self.bound_sockets]:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)  # wakes a thread in ``accept``
            with suppress(OSError), socket.socket(sock.family, sock.type) as unbound:
                os.dup2(unbound.fileno(), sock.fileno(), inheritable=False)

    def _close_bound_sockets(self) -> None:
        for sock in self.bound_sockets:
            sock.close()

    def close(self) -> None:
        """Kill the process and wait for its threads to unwind. In the middle of a round, that happens at the round's end."""
        self.is_dead = self._must_close = True
        if self.is_in_round:
            return
        self._must_close = False
        with self.after_close, self._round():
            if self.pid != os.getpid():
                return
            self.release_ports()
            self._release_resources()  # a thread may be waiting for its subprocess
            with _without_garbage_collection():  # in a large heap, one collection takes longer than ``EXIT_SECONDS``
                while self.threads:
                    self.unwind(self.threads[-1])
            self._release_resources()
            # These threads end by themselves now, because their sockets are closed and their subprocesses are killed.
            ending_threads = [each for each in self.unmanaged_threads if runs_socketserver(each) or watches_subprocess(each)]
            for ending_thread in ending_threads:
                ending_thread.join(EXIT_SECONDS)

    def _release_resources(self) -> None:
        with self.cleanups:
            self.children.kill()

    def unwind(self, thread: ProcessThread) -> None:
        """End one thread of a killed process: resume it so that it can exit, and interrupt it if it does not."""
        if not thread.is_running and not thread.is_finished:
            thread.resume()
            self._wait_for_exit(thread)
        if thread.is_running:
            interrupt(thread.thread)
            self._wait_for_exit(thread)
        if thread.is_running:  # it is blocked in C code, and ends when that returns
            self.threads.remove(thread)
        elif thread.is_finished:
            self._reap(thread)

    def _wait_for_exit(self, thread: ProcessThread) -> None:
        """Wait up to ``EXIT_SECONDS`` for a killed thread to end. The wait is sliced, so that a long stall uses up only one slice."""
        for _ in range(EXIT_SLICES):
            if thread.is_running:
                self._wait(thread, EXIT_SECONDS / EXIT_SLICES)


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    # Another simulation's thread may have disabled it, and enable it at any moment. A ``disable`` after that would never be undone.
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def _may_be_left_behind(thread: ProcessThread) -> bool:
    """Whether a thread is still running, and is not at a breakpoint, where the clock always waits for it."""
    return thread.is_running and not thread.is_in_trace_function


def _awaits_response(thread: ProcessThread) -> bool:
    """Whether a thread waits for a simulated server, by itself or through a subprocess or a thread on the real clock."""
    if thread.is_running:
        return thread.is_left_behind and not thread.is_detached and thread.real_wait is not FOR_SIGNAL
    return thread.needs_server


def _awaits_subprocess(thread: ProcessThread) -> bool:
    wait = thread.real_wait
    return wait is not None and bool(wait.pids)


def _awaits_lock_of(waiter: ProcessThread, holder: ProcessThread) -> bool:
    return waiter.awaited_lock is not None and lock_hooks.holder_of(waiter.awaited_lock) is holder.reference


def _has_free_lock(thread: ProcessThread) -> bool:
    """Whether a blocked thread waits for a lock that has been released."""
    return thread.awaited_lock is not None and not lock_hooks.is_taken(thread.awaited_lock)
