"""The command line's exceptions, one for each exit status."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager

import click


class Interrupted(click.ClickException):
    """Ctrl-C: exit status 130."""

    exit_code = 130


class BadInput(click.ClickException):
    """An invalid option or file: exit status 2. The message has one line for each problem."""

    exit_code = 2


@contextmanager
def termination_as_interrupt() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP as Ctrl-C, so that the command's processes are ended on the way out."""
    numbers = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) != signal.SIG_IGN]
    previous_handlers = {number: signal.signal(number, signal.default_int_handler) for number in numbers}
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)
