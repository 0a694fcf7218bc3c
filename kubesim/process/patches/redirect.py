"""Replace functions for the threads of processes, and leave them as they are for all other threads."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import wraps
from types import BuiltinFunctionType
from typing import Any

from kubesim.process.current import current

Function = Callable[..., Any]
Replacement = tuple[Any, str, Function]  # a module or class, an attribute, and a function of (thread, the real function, its arguments)
_INHERITED = object()


class SharedPatches:
    """Enters ``install()`` for its first user, and leaves it after the last."""

    def __init__(self, install: Callable[[], AbstractContextManager[object]]) -> None:
        self._install = install
        self._installed = ExitStack()
        self._user_count = 0

    @contextmanager
    def use(self) -> Iterator[None]:
        """Keep the patches in place."""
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
def assigned(values: Iterable[tuple[Any, str, object]]) -> Iterator[None]:
    """Set attributes until the end of the block. ``unittest.mock.patch`` would take most of the time of a spawn."""
    former = []
    try:
        for owner, name, value in values:
            former.append((owner, name, vars(owner).get(name, _INHERITED)))
            setattr(owner, name, value)
        yield
    finally:
        for owner, name, value in reversed(former):
            if value is _INHERITED:
                delattr(owner, name)
            else:
                setattr(owner, name, value)


def redirected(replacements: Iterable[Replacement], runtime_type: type = object) -> AbstractContextManager[None]:
    """Install replacements for the processes whose runtime is a ``runtime_type``."""
    return assigned((owner, name, _either(getattr(owner, name), function, runtime_type)) for owner, name, function in replacements)


def _either(real: Function, replacement: Function, runtime_type: type) -> Function:
    @wraps(real)
    def either(*arguments: Any, **options: Any) -> Any:
        thread = current.thread
        if thread is None or not isinstance(thread.runtime, runtime_type):
            return real(*arguments, **options)
        return replacement(thread, real, *arguments, **options)

    # A class attribute such as `kill = os.kill` must not become a method.
    return staticmethod(either) if isinstance(real, BuiltinFunctionType) else either
