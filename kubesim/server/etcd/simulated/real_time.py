"""Runs a simulated etcd cluster by the wall clock in a background thread, so that real clients can use it at any time."""

import select
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kubesim.hosting.threads import in_process
from kubesim.hosting.threads.server_loop import ServerLoop
from kubesim.kernel.loop import PRIORITY_BACKGROUND, Kernel
from kubesim.kernel.time import MILLISECOND, SECOND, format_duration
from kubesim.quorum.environment import Driver

POLL_SECONDS = 0.002  # between two checks of a predicate
SLEEP_MILLISECONDS_MAX = 1_000
NO_TIMER = 0  # a timer handle that ``Kernel.cancel`` ignores


class RealTimeDriver(Driver):
    """Shares the simulation kernel between a background thread, which handles socket input and timers, and the user's threads.

    ``kernel`` is the simulation's event queue and clock, and ``loop`` is the asyncio loop that serves the clients' sockets. The base class,
    ``Driver``, advances virtual time as fast as possible instead.

    A thread may use the kernel only while it holds the lock, and first brings the kernel's time up to date. If the machine stalls, the
    overdue events run in order afterwards, so the stall does not cause an election.
    """

    def __init__(self, kernel: Kernel, loop: ServerLoop) -> None:
        super().__init__(kernel)
        self._loop = loop
        self._offset_ns = kernel.now_ns - time.monotonic_ns()
        self._lock = threading.RLock()
        self._lock_owner: int | None = None  # the thread that has the lock
        self._error: BaseException | None = None  # caught in the background thread; the next call raises it
        self._waiters: set[threading.Event] = set()
        self._is_stopped = False
        self._thread = threading.Thread(target=self._run, name="kubesim-quorum", daemon=True)
        self._thread.start()

    # -- the driver's thread

    def _run(self) -> None:
        poll = select.poll()
        poll.register(vars(self._loop)["_selector"].fileno(), select.POLLIN)  # readable when one of the loop's sockets is
        while not self._is_stopped:
            with self._locked():
                self._run_due_work()
                next_ns = self.kernel.next_time()  # negative if no event is pending
            wait_ms = SLEEP_MILLISECONDS_MAX if next_ns < 0 else (next_ns - self._now_ns()) / MILLISECOND
            poll.poll(min(max(wait_ms, 0), SLEEP_MILLISECONDS_MAX))

    def _run_due_work(self) -> None:
        try:
            self._catch_up()
            self._loop.run_until_idle()
        except BaseException as error:  # from a user's function started with ``spawn``, or from a failed check
            self._error = self._error or error
            for waiter in self._waiters:
                waiter.set()

    def _now_ns(self) -> int:
        return time.monotonic_ns() + self._offset_ns

    def _catch_up(self) -> None:
        self.kernel.run_due(max(self._now_ns(), self.kernel.now_ns))

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with self._lock:
            self._lock_owner = threading.get_ident()
            try:
                yield
            finally:
                self._lock_owner = None

    # -- other threads

    def _has_kernel_access(self) -> bool:
        """Return whether the caller holds the lock, or is user code started with ``spawn``, which the lock's owner is running."""
        return self._lock_owner == threading.get_ident() or in_process(self.kernel)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Hold the lock inside this block. Raises any error that the background thread has caught since the last call."""
        if self._has_kernel_access():
            yield
            return
        with self._locked():
            try:
                self._raise_pending_error()
                self._catch_up()
                yield
            finally:
                self._wake()

    def _raise_pending_error(self) -> None:
        error, self._error = self._error, None
        if error is not None:
            raise error

    def _wake(self) -> None:
        """Interrupt the background thread's poll by scheduling a no-op."""
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(lambda: None)

    def wait[Result](self, start: Callable[[Callable[[Result], None]], object], timeout_ns: int | None = None) -> Result:
        """Call ``start(done)``, wait in real time, and return the argument of ``done``. Raises TimeoutError."""
        if self._has_kernel_access():
            return super().wait(start, timeout_ns)
        results: list[Result] = []
        waiter = threading.Event()

        def done(result: Result) -> None:
            results.append(result)
            waiter.set()

        with self.exclusive():
            start(done)
            self._waiters.add(waiter)
            timer = NO_TIMER if timeout_ns is None else self.kernel.after(timeout_ns, waiter.set, priority=PRIORITY_BACKGROUND)
        try:
            waiter.wait()
        finally:
            with self._locked():
                self._waiters.discard(waiter)
                self.kernel.cancel(timer)
                self._raise_pending_error()
        if not results:
            raise TimeoutError("the quorum was closed" if self._is_stopped else f"no response within {format_duration(timeout_ns or 0)}")
        return results[0]

    def run_for(self, duration_ns: int) -> None:
        """Wait in real time, so that real clients can renew their leases."""
        if self._has_kernel_access():
            super().run_for(duration_ns)
        else:
            self.wait(lambda done: self.kernel.after(duration_ns, done, None, priority=PRIORITY_BACKGROUND))

    def run_until(self, predicate: Callable[[], object], timeout_ns: int) -> bool:
        """Poll the predicate in real time; return False after the timeout."""
        if self._has_kernel_access():
            return super().run_until(predicate, timeout_ns)
        deadline_ns = self._now_ns() + timeout_ns
        while True:
            with self.exclusive():
                if predicate():
                    return True
                if self.kernel.now_ns >= deadline_ns:
                    return False
            time.sleep(min(POLL_SECONDS, timeout_ns / SECOND))

    def skip(self, duration_ns: int) -> None:
        """Advance the simulation by ``duration_ns`` without waiting, and follow the wall clock from there."""
        with self.exclusive():
            try:
                super().run_for(duration_ns)
            finally:
                self._offset_ns = max(self._offset_ns, self.kernel.now_ns - time.monotonic_ns())

    def stop(self) -> None:
        """End the background thread. Raises any error that it has caught since the last call."""
        with self._locked():
            self._is_stopped = True
            self._wake()
            for waiter in self._waiters:
                waiter.set()
        self._thread.join()
        self._raise_pending_error()
