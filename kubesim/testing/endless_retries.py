"""Shortens the waits of a failed ``ClusterMachine`` for a kopf handler that keeps retrying.

The machine ends each example of hypothesis by waiting for the cluster to converge, at first for two virtual hours.
kopf retries at a fixed interval, so two hours can hold thousands of attempts. But a correct handler may wait that long, as for a backup.
A wait is therefore shortened only while a failure is shrunk, and only for an error whose retries have already outlasted a whole wait.

The cluster's ``supervisor`` runs the user's operators.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.kernel.time import MILLISECOND, MINUTE
from kubesim.testing.machine_health import MachineHealth

ENDLESS_NS = 10 * MINUTE  # retries count as endless if they have changed nothing for this long when a wait times out
KNOWN_RETRY_NS = 3 * MINUTE  # the time without a change after which the same retries end a later wait


class RetryLimit:
    """Limits one wait for convergence.

    ``health`` reports each retry, and follows the *changes*: the writes that are more than kopf's record of its progress.
    ``known_endless`` has the errors whose retries have outlasted a wait. The examples of a test share it, and this class adds to it.
    """

    def __init__(self, cluster: Cluster, health: MachineHealth, known_endless: set[str]) -> None:
        self._cluster = cluster
        self._health = health
        self._known_endless = known_endless
        self._start_ns = cluster.kernel.now_ns
        self._timer = 0  # the kernel's handle of the pending call of ``_decide``

    @contextmanager
    def applied(self, is_shrinking: bool) -> Iterator[None]:
        """Wrap the wait, and record its endless retries. If ``is_shrinking``, known ones make it raise NotConverged early."""
        if is_shrinking:
            self._health.on_retry = self._on_retry
        try:
            yield
        except NotConverged:
            if self._unchanged_ns >= ENDLESS_NS:
                self._known_endless.update(self._retried_errors())
            raise
        finally:
            self._health.on_retry = lambda: None
            self._cluster.kernel.cancel(self._timer)

    @property
    def _unchanged_ns(self) -> int:
        """For how long nothing has changed during this wait."""
        return self._cluster.kernel.now_ns - max(self._start_ns, self._health.changes.last_ns)

    def _retried_errors(self) -> list[str]:
        """Return the last error of each handler that kopf is still retrying."""
        # kopf logs nothing when a deletion ends the retries, so only those since the last change count.
        since_ns = self._cluster.kernel.now_ns - self._unchanged_ns + 1
        return sorted(self._health.handler_error(handler, subject) for handler, subject, _ in self._health.retries(since_ns))

    def _on_retry(self) -> None:
        # This runs in the operator's thread, and kopf has yet to store its progress. So the decision follows a little later.
        kernel = self._cluster.kernel
        kernel.cancel(self._timer)
        self._timer = kernel.after(50 * MILLISECOND, self._decide)

    def _decide(self) -> None:
        """End the wait if the cluster does nothing but repeat retries that are known to be endless."""
        cluster = self._cluster
        is_only_retrying = cluster.kernel.is_idle and self._unchanged_ns >= KNOWN_RETRY_NS
        if is_only_retrying and self._known_endless.intersection(self._retried_errors()):
            cluster.supervisor.fail(NotConverged(f"convergence was not reached: a handler keeps failing{cluster.supervisor.errors()}", ()))
