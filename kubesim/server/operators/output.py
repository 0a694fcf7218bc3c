"""Passes what a kopf operator logs to its ``on_output``."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from kubesim.process.current import current
from kubesim.server.operators.kopf_runtime import KopfRuntime

HANDLERS = "kopf.objects"  # the logger that handlers get
CHATTER = ("kopf._", "aiohttp", "httpx")


@contextmanager
def captured_log() -> Iterator[None]:
    """Capture until the end of the block. The outcomes of handlers are taken before an operator's own filters can drop them."""
    handler, logger = _Others(logging.INFO), logging.getLogger(HANDLERS)
    filters, level = logger.filters, logger.level
    logger.filters = [_take, *filters]
    logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))  # the level of `kopf run`
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
        logger.filters = filters
        logger.setLevel(level)


def _calling_operator() -> KopfRuntime | None:
    runtime = current.thread and current.thread.runtime
    return runtime if isinstance(runtime, KopfRuntime) else None


def _take(record: logging.LogRecord) -> bool:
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


class _Others(logging.Handler):
    """Takes the operator's other loggers. For other threads it stands in for the last resort, which its presence turns off."""

    def emit(self, record: logging.LogRecord) -> None:
        if _calling_operator() is None:
            last_resort = logging.lastResort
            if last_resort is not None and record.levelno >= last_resort.level and not self._has_other_handler(record.name):
                last_resort.handle(record)
        elif record.name != HANDLERS and not _is_chatter(record):
            _take(record)

    def _has_other_handler(self, name: str) -> bool:
        logger: logging.Logger | None = logging.getLogger(name)
        while logger is not None and all(each is self for each in logger.handlers):
            logger = logger.parent
        return logger is not None


def _is_chatter(record: logging.LogRecord) -> bool:
    if record.name == "asyncio" and str(record.msg).startswith("Unclosed "):  # from the collector, perhaps about an earlier run
        return True
    return record.name.startswith(CHATTER) and (record.levelno < logging.WARNING or str(record.msg).startswith("OS signals are ignored"))
