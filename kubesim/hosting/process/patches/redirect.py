"""Helpers that replace a function only for the threads of simulated processes.

The replacement is installed globally, but checks the calling thread and calls the original function for all other threads.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import wraps
from types import BuiltinFunctionType
from typing import Any

from kubesim.hosting.process.current import current

Function = Callable[..., Any]
# (module or class, attribute name, replacement). The replacement is called as ``replacement(thread, original, *arguments)``.
Replacement = tuple[Any, str, Function]
_INHERITED = object()  # marks an attribute that was not in its owner's own ``__dict__``


class SharedPatches:
    """A reference-counted set of patches: the first user enters the context manager ``install()``, and the last exits it."""

    def __init__(self, install: Callable[[], AbstractContextManager[object]]) -> None:
        self._install = install
        self._installed = ExitStack()
        self._user_count = 0

    @contextmanager
    def use(self) -> Iterator[None]:
        """Keep the patches installed during this block."""
        self._user_count += 1
        try:
            if self._user_count == 1:
                self._installed.enter_context(self._install())
            yield
        finally:
            self._user_count -= 1
            if not self._user_count:
                self.remove()

    def remove(self) -> None:
        """Undo the patches."""
        self._installed.close()


@contextmanager
def patched_attributes(values: Iterable[tuple[Any, str, object]]) -> Iterator[None]:
    """Set each (owner, attribute name, value) for the duration of the block.

    ``unittest.mock.patch`` does the same, but is so slow that it would dominate the time to start a process.
    """
    originals = []
    try:
        for owner, name, value in values:
            originals.append((owner, name, vars(owner).get(name, _INHERITED)))
            setattr(owner, name, value)
        yield
    finally:
        for owner, name, value in reversed(originals):
            if value is _INHERITED:
                delattr(owner, name)
            else:
                setattr(owner, name, value)


def redirected(replacements: Iterable[Replacement], runtime_type: type = object) -> AbstractContextManager[None]:
    """Return a context manager that installs the replacements.

    They apply only to the threads whose ``runtime``, the object that schedules a simulated process, is an instance of ``runtime_type``.
    """
    return patched_attributes(
        (owner, name, _dispatcher(getattr(owner, name), function, runtime_type)) for owner, name, function in replacements
    )


def _dispatcher(real: Function, replacement: Function, runtime_type: type) -> Function:
    @wraps(real)
    def dispatch(*arguments: Any, **options: Any) -> Any:
        thread = current.thread  # None outside of simulated processes
        if thread is None or not isinstance(thread.runtime, runtime_type):
            return real(*arguments, **options)
        return replacement(thread, real, *arguments, **options)

    # A class attribute such as `kill = os.kill` must not become a method.
    return staticmethod(dispatch) if isinstance(real, BuiltinFunctionType) else dispatch
