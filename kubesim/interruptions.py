"""Tell the exception of a signal handler, such as a caller's timeout, from a failure of the user's function that it has interrupted.

kubesim handles such a failure: it names the function in a ``PluginError``, or calls it again with other arguments. A timeout must instead
reach its caller as it is. It fires only once, so a second call of an endless function would never end.
"""

from inspect import CO_VARARGS
from traceback import walk_tb
from types import FrameType


def raise_if_interruption(error: BaseException) -> None:
    """Raise ``error`` again if it has come from a signal handler."""
    if any(_is_signal_handler(frame) for frame, _ in walk_tb(error.__traceback__)):
        raise error


def _is_signal_handler(frame: FrameType) -> bool:
    """Python passes a handler the frame that it interrupts. That shows even if the handler is no longer installed."""
    code = frame.f_code
    names = code.co_varnames[: code.co_argcount]
    arguments = [frame.f_locals.get(name) for name in names]
    if code.co_flags & CO_VARARGS:
        further = frame.f_locals.get(code.co_varnames[code.co_argcount + code.co_kwonlyargcount])
        arguments += further if isinstance(further, tuple) else ()
    return frame.f_back is not None and any(each is frame.f_back for each in arguments)
