"""A kopf operator on the real clock, in a free-running thread: for served clusters that ``operators.kopf_operator`` cannot step.

Its waits after errors are shortened to hundredths of a second, so that no test has to wait for them.
"""

import asyncio
import gc
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from kubesim.server.operators.patches import patched

READY_SECONDS_MAX = 30.0
STOP_SECONDS_MAX = 10.0
BACKOFFS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.2, 0.2, 0.2, 0.2, 0.2)


def impatient(settings: Any) -> Any:
    """kopf's settings, with short waits after errors and no events about its own doing."""
    settings.posting.enabled = False
    settings.networking.error_backoffs = BACKOFFS
    settings.queueing.error_delays = BACKOFFS
    settings.queueing._batch_window = BACKOFFS[0]
    settings.queueing.idle_timeout = 1.0
    settings.watching.reconnect_backoff = BACKOFFS[0]
    settings.execution.default_backoff = BACKOFFS[2]
    settings.persistence.consistency_timeout = BACKOFFS[-1]
    return settings


@contextmanager
def running(path: Path | str, kubeconfig: Path, namespaces: tuple[str, ...] = ()) -> Iterator[threading.Thread]:
    """Run an operator's file until the end of the ``with``. Raises ImportError without kopf, RuntimeError when it does not start."""
    import kopf

    from kubesim.server.operators.kopf_thread import load

    is_ready, must_stop = threading.Event(), threading.Event()
    problems: list[BaseException] = []
    how = {"clusterwide": not namespaces, "settings": impatient(kopf.OperatorSettings()), "standalone": True}
    loops: list[asyncio.AbstractEventLoop] = []  # its one, once it runs

    async def operator() -> None:
        loops.append(asyncio.get_running_loop())
        await kopf.operator(registry=registry, namespaces=namespaces, ready_flag=is_ready, stop_flag=must_stop, **how)

    def operate() -> None:
        try:
            asyncio.run(operator())
        except BaseException as error:
            problems.append(error)
        finally:
            is_ready.set()

    thread = threading.Thread(target=operate, name="kopf", daemon=True)
    restore = ExitStack()
    try:
        restore.enter_context(patched(kubeconfig))
        registry = load(path)
        kopf.on.login(registry=registry)(kopf.login_with_kubeconfig)
        thread.start()
        if not is_ready.wait(READY_SECONDS_MAX):
            problems.append(RuntimeError(f"the operator {path} was not ready within {READY_SECONDS_MAX:g} s"))
        if problems:
            raise RuntimeError(f"the operator {path} has ended: {problems[0]!r}") from problems[0]
        yield thread
    finally:
        must_stop.set()
        if thread.ident is not None:
            thread.join(STOP_SECONDS_MAX)
            if thread.is_alive():  # rarely one misses that it should stop, and would ask a server that is gone for ever
                for loop in loops:
                    loop.call_soon_threadsafe(_cancel_all, loop)
                thread.join(STOP_SECONDS_MAX)
        restore.close()
        gc.collect()  # what the operator has left open is found now, and not in a later test


def _cancel_all(loop: asyncio.AbstractEventLoop) -> None:
    for task in asyncio.all_tasks(loop):
        task.cancel()
