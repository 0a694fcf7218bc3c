"""Keep an exception from a signal handler, such as Ctrl-C or a test's timeout, from tearing a change of the simulation apart.

Python runs a handler between any two bytecodes, so its exception could leave half of a write done, or be caught as the failure of a user's
webhook. While a ``SignalGuard`` is open, the handler still runs at once, but its exception is held until the event or the call has ended.

An event may never end, and a timeout must still work then. So the exception is raised after ``HOLD_SECONDS`` in any case, or when the
signal comes again. The simulation is then marked as broken (``Kernel.interruption``).
"""

# The C module ``_signal`` is used because the ``signal`` wrapper tries to convert each handler to an enum, which costs 20 µs per call.
import _signal as signal  # type: ignore[import-not-found]
import _thread
import threading
from collections.abc import Callable
from types import FrameType

from kubesim.errors import BrokenSimulation
from kubesim.kernel.loop import Kernel

HOLD_SECONDS = 2.0
_NAMES = ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGXCPU", "SIGUSR1", "SIGUSR2")
SIGNALS = tuple(getattr(signal, name) for name in _NAMES if hasattr(signal, name))
Handler = Callable[[int, FrameType | None], object]


def check_intact(kernel: Kernel) -> None:
    """Raise BrokenSimulation if a signal has interrupted a change."""
    if kernel.interruption:
        raise BrokenSimulation(f"the simulation is broken: {kernel.interruption}. Create a new one")


class SignalGuard:
    """A context manager that holds the exceptions of signal handlers during the kernel's events or, with ``is_atomic``, throughout.

    Guards nest. Only the main thread runs handlers, so a guard does nothing in any other.
    """

    __slots__ = ("_is_atomic", "_is_outermost", "_kernel", "_shared", "_was_atomic")

    def __init__(self, kernel: Kernel, is_atomic: bool = False) -> None:
        self._kernel = kernel
        self._is_atomic = is_atomic
        self._shared: _Handlers | None = None

    def __enter__(self) -> None:
        if self._kernel.is_running or _thread.get_ident() != threading.main_thread().ident:
            return
        self._is_outermost = not _installed or _installed[-1].kernel is not self._kernel
        shared = _Handlers(self._kernel) if self._is_outermost else _installed[-1]
        shared.raise_held()
        self._shared, self._was_atomic = shared, shared.is_atomic
        if self._is_outermost:
            shared.install()
        shared.is_atomic |= self._is_atomic

    def __exit__(self, *_: object) -> None:
        shared = self._shared
        if shared is None:
            return
        if self._is_outermost:
            shared.uninstall()
        shared.is_atomic = self._was_atomic
        shared.raise_held()


class _Handlers:
    """Stands in for the program's signal handlers while a guard is open."""

    __slots__ = ("_cancel_timer", "_held", "_held_signal", "_is_open", "_originals", "is_atomic", "kernel")

    def __init__(self, kernel: Kernel) -> None:
        self.kernel = kernel
        self.is_atomic = self._is_open = False
        self._originals: dict[int, Handler] = {}
        self._held: BaseException | None = None
        self._held_signal = 0
        self._cancel_timer: Callable[[], None] | None = None

    def install(self) -> None:
        self._originals = {number: handler for number in SIGNALS if callable(handler := signal.getsignal(number))}
        _installed.append(self)
        self._is_open = True
        for number in self._originals:
            signal.signal(number, self)

    def uninstall(self) -> None:
        self.is_atomic = True  # so that no exception leaves only some of the handlers restored
        self._is_open = False
        self._stop_timer()
        _installed.remove(self)
        for number, handler in self._originals.items():
            if signal.getsignal(number) is self:  # otherwise the user's code has set another meanwhile
                signal.signal(number, handler)
            for other in _installed:  # the guard of another simulation, opened later and still open
                if other._originals.get(number) is self:
                    other._originals[number] = handler

    def raise_held(self) -> None:
        """Raise the exception that is held, if there is one and the simulation is in a whole state."""
        if self._held is not None and not self.is_atomic:
            self._stop_timer()
            error, self._held = self._held, None
            self.kernel.stopped()  # clears the request to stop
            raise error

    def __call__(self, number: int, frame: FrameType | None) -> None:
        kernel = self.kernel
        is_changing = kernel.is_running or self.is_atomic
        try:
            if self._held is None or number != self._held_signal:
                self._originals[number](number, frame)
                return
        except BaseException as error:
            if self._held is None:
                if not is_changing:
                    raise
                self._hold(error, number)
                return
        if self._is_open:
            if is_changing:
                kernel.interruption = f"{type(self._held).__name__} from a signal handler interrupted it in the middle of a change"
                raise self._held  # it stays held, in case the interrupted code catches it
            self.raise_held()

    def _hold(self, error: BaseException, number: int) -> None:
        self._held, self._held_signal = error, number
        if not self.is_atomic:
            self.kernel.stop()
        # A person can press Ctrl-C again, so a long event may finish.
        if self._is_open and not (number == signal.SIGINT and self.kernel.is_running):
            self._cancel_timer = _signal_later(number)

    def _stop_timer(self) -> None:
        cancel, self._cancel_timer = self._cancel_timer, None
        if cancel is not None:
            cancel()


_installed: list[_Handlers] = []  # innermost last


def _signal_later(number: int) -> Callable[[], None]:
    """Send the signal to this thread again after ``HOLD_SECONDS``. Return the function that cancels that.

    ``threading.Timer`` is not used, because it takes locks that the interrupted code may hold.
    """
    target, cancelled, finished = _thread.get_ident(), _thread.allocate_lock(), _thread.allocate_lock()
    cancelled.acquire()
    finished.acquire()

    def wait() -> None:
        if not cancelled.acquire(timeout=HOLD_SECONDS):
            signal.pthread_kill(target, number)
        finished.release()

    def cancel() -> None:
        cancelled.release()
        finished.acquire(timeout=HOLD_SECONDS)  # a forked child has no such thread

    _thread.start_new_thread(wait, ())
    return cancel
