"""Which process the calling thread belongs to."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from kubesim.errors import Error
from kubesim.kernel.loop import Kernel


class Killed(BaseException):
    """Unwinds the threads of a process that was killed. Like ``SystemExit``, it passes ``except Exception``."""


class ProcessError(Error, RuntimeError):
    """A spawned function hangs, exited with an error status, or cannot go on."""


class _Current(threading.local):
    thread: Any = None  # a ProcessThread, or None outside of all processes


current = _Current()
open_runtimes: list[Any] = []  # each Runtime that has threads


def in_process(kernel: Kernel) -> bool:
    """Whether the caller is a process of this kernel, and so must wait for the kernel in place of running it."""
    return current.thread is not None and current.thread.runtime.kernel is kernel


def check_alive() -> None:
    """Raise Killed if the caller is a process that was killed."""
    if current.thread is not None:
        current.thread.check_alive()


def running(kernel: Kernel) -> list[str]:
    """The names of the kernel's live processes. ``os.fork`` does not copy their threads."""
    return [each.name for each in open_runtimes if each.kernel is kernel]


@contextmanager
def outside() -> Iterator[None]:
    """Use the real clock, locks and sockets in this block, also in a process."""
    thread, current.thread = current.thread, None
    try:
        yield
    finally:
        current.thread = thread
