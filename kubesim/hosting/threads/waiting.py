"""Blocking calls that wait in virtual time.

These calls work for two kinds of callers. A simulated process (a spawned function in its own thread) yields to the kernel and is
resumed later. Any other caller, such as a test, runs the kernel's events itself until the wait is over.
"""

from collections.abc import Callable
from typing import Any

from kubesim._core.kernel.event_queue import TIME_NS_MAX
from kubesim._core.kernel.long_call import LongCall, raise_held
from kubesim.hosting.threads.current import current, in_process
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND, SECOND, format_duration

type Start[Result] = Callable[[Callable[[Result], None]], object]  # starts an operation, and takes the callback that receives its result
POLL_NS = MILLISECOND  # the shortest interval at which ``wait_until`` polls
POLL_DIVISOR = 20  # the interval grows to 1/20 of the time waited so far


def wait[Result](kernel: Kernel, start: Start[Result], timeout_ns: int | None = None) -> Result:
    """Call ``start(done)``, let virtual time pass until ``done`` is called, and return its argument.

    Raises:
        TimeoutError: The timeout has passed; or there is none, and the kernel has no events left.
        Killed: The calling process is dead. If it was dead before, ``start`` is not called.
        RuntimeError: The caller is a kernel event, which cannot wait.
    """
    results: list[Result] = []
    deadline_ns = None if timeout_ns is None else kernel.now_ns + timeout_ns
    if in_process(kernel):
        _wait_in_process(start, results, deadline_ns)
    else:
        _check_not_running(kernel)
        start(results.append)
        _run_until(kernel, results.__len__, deadline_ns)  # until there is a result
    if not results:
        raise _timeout(timeout_ns)
    return results[0]


def _wait_in_process[Result](start: Start[Result], results: list[Result], deadline_ns: int | None) -> None:
    thread = current.thread
    thread.check_alive()

    def done(result: Result) -> None:
        results.append(result)
        thread.runtime.wake()

    start(done)
    if not results:
        thread.block(results.__len__, deadline_ns)  # until there is a result


async def wait_async[Result](kernel: Kernel, start: Start[Result], timeout_ns: int | None = None) -> Result:
    """Like ``wait``, but in a process the other tasks of the event loop go on meanwhile."""
    import asyncio

    if not in_process(kernel):
        return wait(kernel, start, timeout_ns)
    current.thread.check_alive()
    future: asyncio.Future[Result] = asyncio.get_running_loop().create_future()

    def finish(result: Result) -> None:
        if not future.done():
            future.set_result(result)

    def done(result: Result) -> None:
        if not future.get_loop().is_closed():
            future.get_loop().call_soon_threadsafe(finish, result)

    start(done)
    try:
        async with asyncio.timeout(None if timeout_ns is None else timeout_ns / SECOND):
            return await future
    except TimeoutError:
        raise _timeout(timeout_ns) from None


def wait_until(kernel: Kernel, predicate: Callable[[], Any], timeout_ns: int) -> bool:
    """Let virtual time pass until ``predicate()`` is true; return False if the timeout passes first.

    A process cannot check the predicate after every event, so it polls: every millisecond at first, and less often as time passes.
    """
    start_ns, deadline_ns = kernel.now_ns, kernel.now_ns + timeout_ns
    if in_process(kernel):
        while not predicate() and kernel.now_ns < deadline_ns:
            interval_ns = max(POLL_NS, (kernel.now_ns - start_ns) // POLL_DIVISOR)
            sleep(kernel, min(interval_ns, deadline_ns - kernel.now_ns))
    else:
        _check_not_running(kernel)
        _run_until(kernel, predicate, deadline_ns)
    return bool(predicate())


def sleep(kernel: Kernel, duration_ns: int) -> None:
    """Let virtual time pass."""
    if in_process(kernel):
        current.thread.block(deadline_ns=kernel.now_ns + duration_ns)
    else:
        wait_until(kernel, lambda: False, duration_ns)


def _run_until(kernel: Kernel, predicate: Callable[[], Any], deadline_ns: int | None) -> None:
    """Run the kernel until ``predicate()`` or the deadline. The predicate is checked only after all events of one timestamp."""
    limit_ns = TIME_NS_MAX if deadline_ns is None else deadline_ns
    with LongCall(kernel):
        while not predicate():
            if kernel.stopped():  # any stop() but that of a signal is meant for other run loops, and would stall this one
                raise_held()
            next_ns = kernel.next_time()
            if not 0 <= next_ns <= limit_ns:  # no event is left (a negative time), or the next one is past the deadline
                if deadline_ns is not None:
                    kernel.run_due(deadline_ns)  # advances the clock to the deadline
                return
            kernel.drain(next_ns)  # runs all events of that timestamp


def _check_not_running(kernel: Kernel) -> None:
    if kernel.is_running:
        raise RuntimeError("a blocking call was made inside an event of the simulation; make it from a spawned function")


def _timeout(timeout_ns: int | None) -> TimeoutError:
    if timeout_ns is None:
        return TimeoutError("no response, and the simulation has no events left")
    return TimeoutError(f"no response within {format_duration(timeout_ns)} of virtual time")
