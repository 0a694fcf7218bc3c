"""Helpers for running a simulation's event loop (``Kernel``): the reasons why a run stops, Ctrl-C handling, and garbage collector tuning.
"""

# The C module ``_signal`` is used because the ``signal`` wrapper tries to convert each handler to an enum, which costs 20 µs per call.
import _signal as signal  # type: ignore[import-not-found]
import gc
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from kubesim.collector import GC_POSTPONEMENT
from kubesim.kernel.loop import Kernel

QUIET = "quiet"  # nothing is left to do
DEADLINE = "deadline"  # the requested time was reached
PREDICATE = "predicate"  # the caller's predicate became true
STOPPED = "stopped"  # an event handler called kernel.stop()

# The thresholds of ``infrequent_gc``. A run creates almost no cyclic garbage, so frequent collections only rescan live objects.
GC_THRESHOLDS = (100_000, 50, 10)


@contextmanager
def session(kernel: Kernel) -> Iterator[None]:
    """Wrap one run of the event loop: postpone garbage collection of the older generations, and defer Ctrl-C to the end of an event."""
    if kernel.is_running:  # a nested run, started from inside an event; the outer run has opened the session
        yield
        return
    if not kernel.dispatched_count:  # a new simulation: run the postponed collections, so that earlier ones can be freed
        GC_POSTPONEMENT.catch_up()
    with GC_POSTPONEMENT.during_call(), interruptible(kernel) as interrupted:
        kernel.stopped()  # clear a stop() left over from before this run
        yield
        if interrupted():
            raise KeyboardInterrupt


@contextmanager
def infrequent_gc() -> Iterator[None]:
    """Run Python's garbage collector rarely inside this block.

    The setting is process-wide, so only the owner of the process uses it: the CLI, or a script that opts in. The library never does.
    """
    thresholds = gc.get_threshold()
    if thresholds[0]:  # 0 means that collection is off
        gc.set_threshold(*GC_THRESHOLDS)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


@contextmanager
def interruptible(kernel: Kernel) -> Iterator[Callable[[], bool]]:
    """Turn Ctrl-C during an event into ``kernel.stop()``. Yields a function that returns whether that happened.

    Between events, or when pressed twice, Ctrl-C interrupts at once. This applies only in the main thread with Python's default SIGINT
    handler; a custom handler is left in place.
    """
    pressed = False

    def on_interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal pressed
        if pressed or not kernel.is_running:
            raise KeyboardInterrupt
        pressed = True
        kernel.stop()

    may_install_handler = (
        threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGINT) is signal.default_int_handler
    )
    if may_install_handler:
        signal.signal(signal.SIGINT, on_interrupt)
    try:
        yield lambda: pressed
    finally:
        if may_install_handler:
            signal.signal(signal.SIGINT, signal.default_int_handler)
