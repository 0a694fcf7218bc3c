"""The base classes of kubesim's exceptions."""

from typing import Any


class Error(Exception):
    """The base of kubesim's own exceptions. A wrong argument raises a plain ``ValueError`` or ``TypeError``."""


class PicklableError(Error):
    """An error with a constructor of its own that survives ``pickle`` and ``copy``, so that it can return from a worker process.

    By default Python calls the constructor again with ``args``, which holds only the formatted message.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return _blank, (type(self),), {**vars(self), "args": self.args}


def _blank(cls: type[Exception]) -> Exception:
    return cls.__new__(cls)


class PluginError(Error, ValueError):
    """A user's scheduler plugin, policy or queue order returned something that has no meaning. The message names it."""


class ForkError(Error, RuntimeError):
    """A simulation cannot be forked or branched, or a callback of a fork acts on its parent."""
