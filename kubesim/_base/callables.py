"""Inspect a user's callback: read its signature, and check that it is a plain function.

Calling a generator function or an async function only creates a generator or a coroutine, so the body of the callback would silently never
run. In both checks, ``what`` names the callback in the error message.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable

ADVICE = "expected a plain function. To wait in virtual time, use spawn()"


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    """Return the signature of a user's function. Its annotations may name what only a type checker imports."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def check_sync_function(what: str, function: object) -> None:
    """Raise ValueError unless ``function`` is callable, and is neither an async nor a generator function."""
    if not callable(function):
        raise ValueError(f"{what} is {function!r}; expected a function of one argument")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise ValueError(f"{what} is an async function; {ADVICE}")
    if inspect.isgeneratorfunction(function):
        raise ValueError(f"{what} is a generator function; {ADVICE}")


def check_sync_result[Result](what: str, result: Result) -> Result:
    """Return ``result``, the return value of a callback. Raises ValueError if it is a coroutine or a generator.

    This catches wrappers that ``check_sync_function`` cannot detect, such as ``lambda cluster: async_handler(cluster)``.
    """
    if inspect.iscoroutine(result):
        result.close()
    elif not (inspect.isgenerator(result) or inspect.isasyncgen(result)):
        return result
    raise ValueError(f"{what} returned a {type(result).__name__}, which nothing would run; {ADVICE}")
