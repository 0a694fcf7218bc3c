"""Call a function in a forked process, where it can change anything without effect on the caller."""

import gc
import os
import signal
import threading
import time
import traceback
import warnings
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import NoReturn, TypeVar

PARENT_POLL_SECONDS = 0.5
Result = TypeVar("Result")
Progress = Callable[[str], object]


def in_child(function: Callable[[Progress], Result], progress: Progress | None = None) -> Result:
    """Call a function in a child process; pass on its progress, and its result or exception."""
    reader, writer = Pipe(duplex=False)
    parent = os.getpid()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # about other threads, whose locks the child does not use
        pid = os.fork()
    if pid == 0:
        reader.close()
        end_with_parent(parent)
        _serve(function, writer)
    writer.close()
    try:
        while isinstance(message := reader.recv(), str):
            if progress is not None:
                progress(message)
    except EOFError:
        raise RuntimeError("the process that ran the simulation died; the machine may be out of memory") from None
    finally:
        reader.close()
        with suppress(ProcessLookupError, ChildProcessError):  # the host program may reap children itself
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    if isinstance(message, BaseException):
        raise message
    result: Result = message[0]
    return result


def end_with_parent(parent: int) -> None:
    """Exit this process as soon as its parent, which has this id, has ended, also in the middle of a computation."""

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(PARENT_POLL_SECONDS)
        os._exit(1)

    threading.Thread(target=watch, name="parent-watch", daemon=True).start()


def _serve(function: Callable[[Progress], object], writer: Connection) -> NoReturn:
    try:
        gc.disable()  # a collection would copy every page of the parent, and run its finalizers
        writer.send((function(writer.send),))
    except BaseException as error:
        trace = traceback.format_exc()
        try:
            error.add_note(trace)
            writer.send(error)
        except Exception:  # it cannot be pickled
            writer.send(RuntimeError(trace))
    finally:
        os._exit(0)
