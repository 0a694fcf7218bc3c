"""Captures the errors that the code under test logs with ``logging``, so that the health checks of a test can warn of them.

A ``Program`` here is a function of the user that runs inside the simulation, such as a reconcile function. Its ``report_error`` passes
a text to the ``error_observers`` of the simulation. The records still reach their usual handlers.
"""

from collections.abc import Callable
from copy import copy
from typing import TYPE_CHECKING, Any

from kubesim.hosting.contract import Program

if TYPE_CHECKING:
    import logging


def call_with_errors_reported(program: Program, function: Callable[..., Any], *arguments: object) -> Any:
    """Call a function that runs the code of ``program``, and report each record of level ERROR or above that is logged meanwhile.

    This wraps the factory of log records. A handler would miss the loggers that do not propagate, and would turn ``basicConfig`` off.
    """
    if not program.simulation.error_observers:
        return function(*arguments)
    import logging

    previous_factory = logging.getLogRecordFactory()
    is_running = True

    def make_record(*fields: Any, **options: Any) -> logging.LogRecord:
        record = previous_factory(*fields, **options)
        # ``logging.makeLogRecord`` creates a record whose level is None.
        if is_running and (record.levelno or 0) >= logging.ERROR:
            program.report_error(text_of(record))
        return record

    logging.setLogRecordFactory(make_record)
    try:
        return function(*arguments)
    finally:
        is_running = False
        # The user's code may have installed its own factory on top of this one. This one then has to stay in the chain,
        # and ``is_running`` turns it off.
        if logging.getLogRecordFactory() is make_record:
            logging.setLogRecordFactory(previous_factory)


def text_of(record: "logging.LogRecord") -> str:
    """Return the message of a record, with its traceback. Formatting changes a record, so it is done on a copy."""
    import logging

    try:
        return logging.Formatter().format(copy(record))
    except TypeError, ValueError, KeyError:  # arguments that do not fit the message must not fail the program
        return f"{record.msg} {record.args}"
