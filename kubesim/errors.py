"""The base class of exceptions that have a constructor of their own."""

from typing import Any


class PicklableError(Exception):
    """An exception that survives ``pickle`` and ``copy``, so that it can return from a worker process.

    By default Python calls the constructor again with ``args``, which holds only the formatted message.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return _blank, (type(self),), {**vars(self), "args": self.args}


def _blank(cls: type[Exception]) -> Exception:
    return cls.__new__(cls)


class PluginError(ValueError):
    """A user's scheduler plugin, policy or queue order returned something that has no meaning. The message names it."""
