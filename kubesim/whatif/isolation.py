"""Run an experiment on a throw-away copy of a cluster.

The copy is a child process (``os.fork``): unlike ``Cluster.fork`` it does not cost the cluster's history, which matters when a question
makes hundreds of them.
"""

import gc
import os
import signal
import traceback
import warnings
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe
from typing import NoReturn, TypeVar

from kubesim.api.errors import ApiError
from kubesim.api.meta import name_of, namespace_of
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.cluster.config import Duration
from kubesim.cluster.journal import ForkError

Result = TypeVar("Result")
Progress = Callable[[str], object]
LEAD_IN = "1m"


def on_copy(cluster: Cluster, experiment: Callable[[Progress], Result], progress: Progress | None) -> Result:
    """Run a question's experiment, without the user's callbacks and CronJobs, after work in progress has had a minute to finish."""
    if cluster.copy_obstacle:
        raise ForkError(f"the cluster cannot be copied: {cluster.copy_obstacle}. Use save() and ask the loaded cluster")

    def prepared(show: Progress) -> Result:
        cluster.__enter__()  # a closed cluster can be asked too
        cluster.callbacks.clear()
        for cron_job in cluster.objects("cronjobs.batch"):  # their Pods would be taken for effects of the experiment
            with suppress(ApiError):  # it is not valid in v1.36
                cluster.patch("CronJob", name_of(cron_job), {"spec": {"suspend": True}}, namespace_of(cron_job))
        settle(cluster, LEAD_IN)
        return experiment(show)

    return in_child(prepared, progress)


class Trials:
    """Runs the trials of a search, each on its own copy, and counts them."""

    def __init__(self, show: Progress) -> None:
        self._show = show
        self.count = 0

    def run(self, what: str, trial: Callable[[], Result]) -> Result:
        """Run one trial; ``what`` is for the progress line."""
        self.count += 1
        self._show(f"simulation {self.count}: {what}")
        return in_child(lambda show: trial())


def settle(cluster: Cluster, timeout: Duration) -> None:
    """Run until the cluster is idle, or for ``timeout``."""
    with suppress(NotConverged):
        cluster.run_until_converged(timeout)


def in_child(function: Callable[[Progress], Result], progress: Progress | None = None) -> Result:
    """Call a function in a child process; pass on its progress, and its result or exception."""
    reader, writer = Pipe(duplex=False)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # about other threads, whose locks the child does not use
        pid = os.fork()
    if pid == 0:
        reader.close()
        _serve(function, writer)
    writer.close()
    try:
        while isinstance(message := reader.recv(), str):
            if progress is not None:
                progress(message)
    except EOFError:
        raise RuntimeError("the process that ran the simulation died; the machine may be out of memory") from None
    finally:
        reader.close()
        with suppress(ProcessLookupError, ChildProcessError):  # the host program may reap children itself
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    if isinstance(message, BaseException):
        raise message
    result: Result = message[0]
    return result


def _serve(function: Callable[[Progress], object], writer: Connection) -> NoReturn:
    try:
        gc.disable()  # a collection would copy every page of the parent, and run its finalizers
        writer.send((function(writer.send),))
    except BaseException as error:
        trace = traceback.format_exc()
        try:
            error.add_note(trace)
            writer.send(error)
        except Exception:  # it cannot be pickled
            writer.send(RuntimeError(trace))
    finally:
        os._exit(0)
