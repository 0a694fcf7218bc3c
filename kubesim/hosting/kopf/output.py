"""Captures the log records of kopf operators that run in this interpreter, and passes them to each operator's ``on_output`` callback."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from kubesim.hosting.kopf.runtime import KopfRuntime
from kubesim.hosting.process.current import current

HANDLER_LOGGER = "kopf.objects"  # the logger that kopf passes to handlers
NOISY_LOGGERS = ("kopf._", "aiohttp", "httpx")


@contextmanager
def captured_log() -> Iterator[None]:
    """Capture logs inside this block. Records of the handlers' logger are captured before an operator's filters can drop them."""
    handler, logger = _RootHandler(logging.INFO), logging.getLogger(HANDLER_LOGGER)
    filters, level = logger.filters, logger.level
    logger.filters = [_capture, *filters]
    logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))  # the level of `kopf run`
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
        logger.filters = filters
        logger.setLevel(level)


def _calling_operator() -> KopfRuntime | None:
    """Return the operator to which the current thread belongs, or None."""
    runtime = current.thread and current.thread.runtime
    return runtime if isinstance(runtime, KopfRuntime) else None


def _capture(record: logging.LogRecord) -> bool:
    """Pass ``record`` to the operator whose thread logged it, if any. This is a logging filter that lets every record through."""
    operator = _calling_operator()
    if operator is not None and not operator.is_dead and record.levelno >= logging.INFO:
        reference = getattr(record, "k8s_ref", {})
        subject = "/".join(filter(None, (reference.get("namespace"), reference.get("name"))))
        try:
            text = logging.Formatter().format(record)
        except (TypeError, ValueError):  # arguments that do not fit the message must not fail the handler
            text = f"{record.msg} {record.args}"
        operator.on_output(f"[{subject}] {text}" if subject else text, record.levelno)
    return True


class _RootHandler(logging.Handler):
    """Captures an operator's records from all other loggers.

    A handler on the root logger disables ``logging.lastResort``, so this one calls it for threads that belong to no operator.
    """

    def emit(self, record: logging.LogRecord) -> None:
        if _calling_operator() is None:
            last_resort = logging.lastResort
            if last_resort is not None and record.levelno >= last_resort.level and not self._has_other_handler(record.name):
                last_resort.handle(record)
        elif record.name != HANDLER_LOGGER and not _is_noise(record):
            _capture(record)

    def _has_other_handler(self, name: str) -> bool:
        logger: logging.Logger | None = logging.getLogger(name)
        while logger is not None and all(each is self for each in logger.handlers):
            logger = logger.parent
        return logger is not None


def _is_noise(record: logging.LogRecord) -> bool:
    if record.name == "asyncio" and str(record.msg).startswith("Unclosed "):  # from garbage collection, perhaps about an earlier run
        return True
    return record.name.startswith(NOISY_LOGGERS) and (
        record.levelno < logging.WARNING or str(record.msg).startswith("OS signals are ignored")
    )
