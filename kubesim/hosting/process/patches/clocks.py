"""Patches that give a simulated process virtual time and seeded randomness.

``time.sleep`` and the monotonic clock are patched separately, by the compiled module ``clock_hooks``. Their hooks receive only the call's
arguments, and return ``NotImplemented`` to fall back to the original.
"""

import asyncio
import os
import random
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any

import time_machine

from kubesim._core.kernel import clock_hooks
from kubesim.hosting.process.current import current
from kubesim.hosting.process.patches.redirect import Function, Replacement, patched_attributes, redirected
from kubesim.hosting.process.process_loop import ProcessLoop
from kubesim.hosting.process.thread import ProcessThread

# A copy of the module ``os`` for ``uuid`` to use. Only this copy's ``urandom`` is seeded, so that other libraries' keys stay random.
_os_of_uuid = SimpleNamespace(**vars(os))


@contextmanager
def installed() -> Iterator[None]:
    """Redirect the clocks, ``time.sleep``, new event loops and the system's randomness."""
    with ExitStack() as stack:
        _redirect_wall_clock(stack)
        clock_hooks.install(_sleep, _monotonic, _monotonic_ns)
        stack.callback(clock_hooks.uninstall)
        stack.enter_context(patched_attributes([(uuid, "os", _os_of_uuid)]))
        stack.enter_context(redirected(REPLACEMENTS))
        yield


def _redirect_wall_clock(stack: ExitStack) -> None:
    """Make the wall clock virtual for the threads of processes.

    The time-machine library routes every reader of the wall clock, however it was imported, to the ``time_ns`` method of its current
    traveller. Replace that method with one that checks the calling thread.
    """
    is_travelling = time_machine.escape_hatch.is_travelling()
    outer_time_ns = time_machine.traveller_stack[-1].time_ns if is_travelling else time_machine.escape_hatch.time.time_ns
    traveller = stack.enter_context(time_machine.travel(0, tick=False))  # the destination is irrelevant; it is overridden below
    vars(traveller)["time_ns"] = lambda: outer_time_ns() if current.thread is None else current.thread.runtime.clock.read_ns()


def _sleep(seconds: float) -> Any:
    thread = current.thread
    if thread is None or not seconds >= 0:  # for a negative or NaN argument, let the real function raise its error
        return NotImplemented
    return thread.block(deadline_ns=thread.runtime.clock.deadline_ns(seconds))


def _is_virtual() -> bool:
    """Whether the caller gets the virtual monotonic clock. An ordinary event loop sleeps in real time, so it needs the real one."""
    if current.thread is None:
        return False
    loop = asyncio._get_running_loop()
    return loop is None or isinstance(loop, ProcessLoop)


def _monotonic() -> Any:
    return current.thread.runtime.clock.monotonic() if _is_virtual() else NotImplemented


def _monotonic_ns() -> Any:
    if not _is_virtual():
        return NotImplemented
    clock = current.thread.runtime.clock
    return clock.read_ns() - clock.origin_ns


def _new_event_loop(thread: ProcessThread, real: Function) -> Any:
    """Return an event loop that runs in virtual time, unless the process lets its threads run freely in real time."""
    # The runtime schedules the process's threads in virtual time. With ``adopts_threads``, that includes the threads that they start.
    return ProcessLoop(thread.runtime) if thread.runtime.adopts_threads else real()


def _random_bytes(thread: ProcessThread, real: Function, count: int) -> bytes:
    return thread.runtime.entropy.randbytes(count)


def _format_time(thread: ProcessThread, real: Function, seconds: float | None = None) -> Any:
    return real(time.time() if seconds is None else seconds)


def _format_local_time(thread: ProcessThread, real: Function, *local_time: Any) -> Any:
    arguments = local_time or (time.localtime(),)
    return real(*arguments)


REPLACEMENTS: list[Replacement] = [
    (time, "ctime", _format_time),  # time-machine does not patch ctime and asctime
    (time, "asctime", _format_local_time),
    (asyncio, "new_event_loop", _new_event_loop),
    (asyncio.events, "new_event_loop", _new_event_loop),  # asyncio.run
    (_os_of_uuid, "urandom", _random_bytes),
    (random, "_urandom", _random_bytes),  # SystemRandom and secrets
]
