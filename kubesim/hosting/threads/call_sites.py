"""Finds the *call site* of a request: the lines of a program's own code that have led to it, across tasks and threads.

In ``await wait_for(fetch())``, the stack of the new task has only ``fetch``. Its callers may handle an error differently, so the lines that
have started the task, its *origin*, count too.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from kubesim.hosting.contract import CallSite
from kubesim.hosting.threads.thread import ProcessThread

_task_origin: ContextVar[CallSite] = ContextVar("task_origin", default=())


def with_origin(frames: CallSite) -> CallSite:
    """Add the origin of the current task. A line counts once, since a task may start its own successor for ever."""
    return tuple(dict.fromkeys(frames + _task_origin.get()))


@contextmanager
def as_origin(frames: CallSite) -> Iterator[None]:
    """Let the tasks that are created in this block inherit ``frames``."""
    token = _task_origin.set(with_origin(frames))
    try:
        yield
    finally:
        _task_origin.reset(token)


def of_request(thread: ProcessThread) -> CallSite:
    """Return the call site of what ``thread`` sends now. It is unknown in a library's own task, which may send for any caller."""
    frames: CallSite = thread.runtime.find_call_site() + thread.origin
    return with_origin(frames) if frames else ()
