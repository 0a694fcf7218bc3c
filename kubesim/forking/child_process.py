"""Call functions in forked processes, where they can change anything without affecting the caller. ``Cluster.branch`` is built on this.

A child sends pickled (kind, value) messages through a pipe: progress lines, the modules it has imported, and finally its result or error.
"""

import gc
import os
import pickle
import random
import signal
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from importlib import import_module
from itertools import islice
from multiprocessing.connection import Connection, Pipe, wait
from typing import Any, NoReturn

from kubesim._core.kernel.long_call import CHANGE, LongCall
from kubesim.drive.session import GC_THRESHOLDS
from kubesim.errors import ForkError
from kubesim.kernel.loop import Kernel

CAN_FORK = hasattr(os, "fork")
PARENT_POLL_SECONDS = 0.5
PROGRESS, IMPORTED, RESULT, ERROR = range(4)  # the kinds of message from a child
Progress = Callable[[str], object]


class _ProcessState:
    """Per-process state, replaced in each forked child."""

    def __init__(self, to_parent: Connection | None = None) -> None:
        self.to_parent = to_parent
        self.module_count = len(sys.modules)
        self.is_detour = False
        # This lock is held while the write end of a new child's pipe is open in this process. If another thread forked meanwhile,
        # its child would inherit that end, and the pipe would not report EOF when the first child dies.
        self.fork_lock = threading.Lock()


_process_states = [_ProcessState()]  # one per ancestor process; the last is this process's


def in_children[Result](
    functions: Iterable[Callable[[], Result]], workers: int, progress: Progress | None = None, names: Sequence[str] = ()
) -> list[Result]:
    """Call each function in a separate child process, ``workers`` at a time, and return the results in order.

    If several functions raise, the exception of the one that comes first in ``functions`` is raised, regardless of their timing.
    ``names`` has, for each function, what to call it if its process dies.
    """
    unstarted = enumerate(functions)
    running: dict[Any, _Child] = {}  # by connection
    results: dict[int, Result] = {}
    failure: BaseException | None = None
    try:
        while True:
            free_slots = workers - len(running) if failure is None else 0
            for index, function in islice(unstarted, free_slots):
                child = _Child(index, function, names[index] if names else "the simulation")
                running[child.connection] = child
            if not running:
                break
            child = running[wait(running)[0]]
            kind, value = child.receive()
            if kind == RESULT:
                results[child.index] = value
                child.end()  # first, so that an interruption of the wait leaves it to the ``finally`` below
                del running[child.connection]
            elif kind == ERROR:
                failure = value
                # End this child and the later ones. The earlier ones continue, because an exception of theirs would take precedence.
                for unneeded in [each for each in running.values() if each.index >= child.index]:
                    running.pop(unneeded.connection).end()
            elif kind == IMPORTED:
                _preload(value)
            elif progress is not None:
                progress(value)
    finally:
        for child in running.values():
            child.end()
    if failure is not None:
        raise failure
    return [results[index] for index in range(len(results))]


class Detour:
    """Forks this process. Unlike in ``in_children``, the child goes on with the caller's own stack, until it calls ``finish_detour``."""

    def __init__(self) -> None:
        self._child = _Child(0, None, "the detour")

    def result(self) -> object:
        """In the parent, wait for the child and return its result, or None if it has died."""
        try:
            while (message := self._child.receive())[0] not in (RESULT, ERROR):
                if message[0] == IMPORTED:
                    _preload(message[1])
            return message[1] if message[0] == RESULT else None
        finally:
            self._child.end()


def is_in_detour() -> bool:
    """Whether this process is the child of a ``Detour``."""
    return _process_states[-1].is_detour


def finish_detour(result: object) -> NoReturn:
    """Send the result of a ``Detour`` to its parent, and exit."""
    _finish(lambda: result)


def report(text: str) -> None:
    """In a child, send a line of progress to the parent."""
    if (to_parent := _process_states[-1].to_parent) is not None:
        to_parent.send((PROGRESS, text))


def cpu_count() -> int:
    """The number of CPUs that this process may use."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def end_with_parent(parent: int) -> None:
    """Start a thread that exits this process once its parent, whose PID is ``parent``, has ended."""

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(PARENT_POLL_SECONDS)
        os._exit(1)

    threading.Thread(target=watch, name="parent-watch", daemon=True).start()


class _Child:
    """A forked process that calls one function. Without a function, the constructor returns in the child too."""

    def __init__(self, index: int, function: Callable[[], object] | None, name: str) -> None:
        self.index = index
        self._name = name
        self._pid = 0
        parent = os.getpid()
        random_state = random.getstate()
        _flush_output()  # otherwise both processes would write the buffered output
        try:
            # Python ignores an exception in the hooks of ``os.fork``, so that of a signal handler is held until they have run.
            with LongCall(Kernel(), CHANGE), _process_states[-1].fork_lock:
                self.connection, writer = Pipe(duplex=False)
                with warnings.catch_warnings():
                    warnings.simplefilter("ignore", DeprecationWarning)  # fork warns of other threads; the child never takes their locks
                    self._pid = os.fork()
                if self._pid:
                    writer.close()
                    del writer  # an exception in its ``__del__`` would be ignored too
                    return
            self.connection.close()
            random.setstate(random_state)  # Python reseeds it from the operating system in a child
            _process_states.append(_ProcessState(writer))
            _process_states[-1].is_detour = function is None
            gc.freeze()  # collecting the parent's objects would copy every page, and run their finalizers
            gc.set_threshold(*GC_THRESHOLDS)
            end_with_parent(parent)
        except BaseException:
            if os.getpid() != parent:  # Ctrl-C reaches the child too, which must not go on with the caller's code
                os._exit(1)
            self._reap()
            raise
        if function is not None:
            _finish(function)

    def receive(self) -> tuple[int, Any]:
        """Wait for the next message, and return its kind and value."""
        try:
            message = self.connection.recv_bytes()
        except EOFError, OSError:
            return ERROR, ForkError(f"the process that ran {self._name} died{self._cause_of_death()}")
        try:
            kind, value = pickle.loads(message)
        except Exception as error:
            return ERROR, ForkError(f"the result of the branch cannot be unpickled: {error!r}. Return plain data")
        return kind, value

    def _cause_of_death(self) -> str:
        """Reap a process whose pipe has closed, and return the end of a sentence about its signal or exit status."""
        status = self._reap()
        if status is None:
            return ""
        if status >= 0:
            return f": it exited with status {status}"
        name = next((each.name for each in signal.Signals if each == -status), f"signal {-status}")
        return f" of {name}; the machine may be out of memory" if -status == signal.SIGKILL else f" of {name}"

    def _reap(self) -> int | None:
        """Kill the process unless it is dying already. Return its exit status, which is negative for a signal, or None if unknown."""
        status = None
        if self._pid:
            with suppress(ProcessLookupError, ChildProcessError):  # the host program may reap children itself
                os.kill(self._pid, signal.SIGKILL)
                status = os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
        self._pid = 0
        return status

    def end(self) -> None:
        """Kill the process and release it."""
        self.connection.close()
        self._reap()


def _finish(function: Callable[[], object]) -> NoReturn:
    """Call ``function`` in the child, send its result or exception to the parent, and exit."""
    try:
        writer, module_count = _process_states[-1].to_parent, _process_states[-1].module_count
        assert writer is not None
        try:
            message = _pickle_result(function())
        except BaseException as error:
            message = _pickle_error(error)
        _flush_output()
        if names := _modules_imported_since(module_count):
            writer.send((IMPORTED, names))
        writer.send_bytes(message)
    finally:
        os._exit(0)


def _modules_imported_since(start: int) -> list[str]:
    """Return the kubesim and numpy modules in ``sys.modules`` from position ``start`` on, leaving out aliases."""
    modules = list(sys.modules.items())[start:]
    return [name for name, module in modules if name.startswith(("kubesim.", "numpy.")) and getattr(module, "__name__", "") == name]


def _preload(names: Iterable[str]) -> None:
    """Import the modules that a child imported, so that later children inherit them. Imports can take longer than a child's work."""
    for name in names:
        with suppress(ImportError):
            import_module(name)


def _pickle_result(result: object) -> bytes:
    try:
        return pickle.dumps((RESULT, result))
    except Exception as error:
        raise ForkError(f"the result of the branch cannot be pickled, so it cannot be returned: {error}") from None


def _pickle_error(error: BaseException) -> bytes:
    """Pickle ``error`` with its traceback as a note. If it does not survive pickling, send a RuntimeError with the traceback."""
    import traceback

    trace = "".join(traceback.format_exception(error))
    try:
        error.add_note(trace)
        message = pickle.dumps((ERROR, error))
        pickle.loads(message)
    except Exception:
        return pickle.dumps((ERROR, RuntimeError(trace)))
    return message


def _flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):  # absent, broken or closed
            stream.flush()
