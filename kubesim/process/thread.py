"""One thread of a process, and how it hands the turn to the kernel's thread and gets it back."""

import _thread
import ctypes
import os
import sys
import threading
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Any, NoReturn

from kubesim.process.current import Killed, current

KILLS_BEFORE_TRACING = 200  # well above what finally blocks and the cancellation of tasks need
KILLS_MAX = 1_000


class ProcessThread:
    """Makes a ``threading.Thread`` that has not started yet run only between ``resume`` and its next ``block``.

    Attributes:
        is_running: It has the turn, or the process has gone on without waiting for it.
        waits_outside: In this turn it has begun to wait for something real, such as a subprocess.
        is_detached: It waits for something real, and its process no longer waits for it.
        needs_server: It has blocked on a socket whose simulated server has not seen its request yet.
        loop: The event loop that it runs, whose timers count as the process's.
    """

    def __init__(self, runtime: Any, thread: threading.Thread) -> None:
        self.runtime = runtime
        self.thread = thread
        self.is_running = self.is_finished = self.waits_outside = self.is_detached = self.needs_server = False
        self.deadline_ns: int | None = None
        self.loop: Any = None
        self._is_ready: Callable[[], object] = lambda: True
        self._kill_count = 0
        self._turn = _thread.allocate_lock()
        self._turn.acquire()
        self._target = thread.run
        vars(thread)["run"] = self._run

    def _run(self) -> None:
        current.thread = self
        try:
            self._turn.acquire()
            self.check_alive()
            self._target()
        except Killed:
            pass
        except BaseException as error:
            self.runtime.on_error(self, error)
        finally:
            current.thread = None
            del vars(self.thread)["run"]
            self.is_finished = True
            self._hand_back()

    def block(self, is_ready: Callable[[], object] = bool, deadline_ns: int | None = None) -> None:
        """Give up the turn until ``is_ready()`` or the deadline. Whatever makes it true from outside the process calls ``runtime.wake``."""
        self.check_alive()
        self._is_ready, self.deadline_ns = is_ready, deadline_ns
        self._hand_back()
        self._turn.acquire()
        self.check_alive()

    def wait_for(self, is_ready: Callable[[], object], seconds: float | None) -> bool:
        """Block unless ``is_ready()`` is true already; return False if the timeout passes first."""
        if not is_ready() and (seconds is None or seconds > 0):
            self.block(is_ready, self.runtime.clock.deadline_ns(seconds))
        return bool(is_ready())

    def _hand_back(self) -> None:
        self.is_running = False
        self.runtime.notify(self)

    def begin_real_wait(self) -> None:
        """Announce a wait for another thread or program, which may need the simulated servers to answer meanwhile."""
        if not self.waits_outside:
            self.waits_outside = self.runtime.has_helpers = True
            self.runtime.notify(self)

    def can_run(self, now_ns: int) -> bool:
        """Whether what it blocks on has happened."""
        if self.is_running or self.is_finished:
            return False
        return (self.deadline_ns is not None and self.deadline_ns <= now_ns) or bool(self._is_ready())

    def resume(self) -> None:
        """Give it the turn."""
        self.is_running = True
        self.waits_outside = self.is_detached = self.needs_server = False
        self.deadline_ns = None
        self._turn.release()

    def check_alive(self) -> None:
        """Raise Killed if the process is dead.

        A retry loop with a bare ``except`` would swallow that for ever. So a trace function raises it once more, inside the handler.
        A thread that survives even this is blocked for good, as the last way to stop it.
        """
        if not self.runtime.is_dead:
            return
        self._kill_count += 1
        if self._kill_count > KILLS_MAX:
            self.is_finished = True
            self._hand_back()
            self._turn.acquire()
        if self._kill_count > KILLS_BEFORE_TRACING:
            _raise_in_next_handler()
        raise Killed

    def stack(self) -> str:
        """Where the thread is, without the frames of this package and of ``threading``."""
        frames = traceback.extract_stack(sys._current_frames().get(self.thread.ident or 0))
        hidden = (os.path.dirname(__file__), threading.__file__)
        shown = [frame for frame in frames if not frame.filename.startswith(hidden)]
        return "".join(traceback.format_list(shown[-4:]))


def _raise_in_next_handler() -> None:
    def trace(frame: FrameType, event: str, argument: object) -> Any:
        return _raise_killed() if event == "line" else trace

    for frame, _ in traceback.walk_stack(sys._getframe()):
        if not frame.f_globals.get("__name__", "").startswith(("kubesim.", "threading")):
            frame.f_trace = trace
    sys.settrace(lambda *_: None)


def _raise_killed() -> NoReturn:
    raise Killed


def serves_forever(thread: threading.Thread) -> bool:
    """Whether a thread runs a ``socketserver``, such as that of a metrics or health endpoint."""
    return getattr(getattr(thread, "_target", None), "__name__", "") == "serve_forever"


def interrupt(thread: threading.Thread) -> None:
    """Raise ``Killed`` in a thread as soon as it executes Python code."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident or 0), ctypes.py_object(Killed))
