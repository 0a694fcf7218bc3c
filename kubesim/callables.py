"""Refuse a generator or coroutine where a plain function is called: its body would never run."""

import inspect
from typing import TypeVar

Result = TypeVar("Result")
ADVICE = "expected a plain function. To wait in virtual time, use spawn()"


def check_plain(what: str, function: object) -> None:
    """Raise ValueError unless ``function`` is callable, and is neither an async nor a generator function."""
    if not callable(function):
        raise ValueError(f"{what} is {function!r}; expected a function of one argument")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise ValueError(f"{what} is an async function; {ADVICE}")
    if inspect.isgeneratorfunction(function):
        raise ValueError(f"{what} is a generator function; {ADVICE}")


def plain_result(what: str, result: Result) -> Result:
    """Return what a function returned. Raises ValueError for a coroutine or generator, as from ``lambda cluster: handler(cluster)``."""
    if inspect.iscoroutine(result):
        result.close()
    elif not (inspect.isgenerator(result) or inspect.isasyncgen(result)):
        return result
    raise ValueError(f"{what} returned a {type(result).__name__}, which nothing would run; {ADVICE}")
