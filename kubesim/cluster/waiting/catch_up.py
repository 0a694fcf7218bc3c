"""The rule of all waits: the controllers react to the caller's writes before the first check of a condition.

The *caller* is the user's code, such as a test. Virtual time is paused between its calls, so no controller runs between these two steps:

1. The caller gives a Deployment a new image.
2. It waits until the Deployment's status says that all replicas are updated.

The status is still the one from before the write, so the wait would end at once. On a real cluster, the controller would have updated
the status by the time that kubectl returns. To *catch up* is to run the cluster briefly, until the controllers have reacted.
"""

from collections.abc import Callable, Iterator

from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.waiting.conditions import StateCondition
from kubesim.controllers.manager.runner import BUSY_NS
from kubesim.kernel.time import SECOND

BATCHING_NS = 2 * SECOND  # longer than any controller collects events before it writes a status
# The longest chain of controllers that react to one another, as from a Pod to its ReplicaSet, its Deployment and a custom resource.
CHAIN_LENGTH_MAX = 4
BRIEF_STATE_ADVICE = "The controllers reacted to your writes before the first check. To wait for a brief state, pass catch_up=False"


class CatchUp:
    """Decides whether a wait first lets the controllers react, and for how long. Each kind of wait runs the cluster in its own way.

    If the cluster ``is_served`` over HTTP, the caller can write at any time without a call of ``note_write``.
    """

    def __init__(self, plane: ControlPlane, is_served: bool) -> None:
        self._plane = plane
        self._is_served = is_served
        # One controller's reaction: the event arrives, and then waits while its key is still busy from an earlier reconcile.
        self._reaction_ns = plane.config.watch_latency_ns + 2 * BUSY_NS
        self._duration_ns_max = BATCHING_NS + CHAIN_LENGTH_MAX * self._reaction_ns  # the longest that catching up takes
        self._seen_by_ns = 0  # the time by which all controllers have seen the caller's last write

    def note_write(self) -> None:
        """Record that the caller has changed the cluster."""
        self._seen_by_ns = self._plane.kernel.now_ns + self._duration_ns_max

    def forget_writes(self) -> None:
        """Record that a wait catches up with the writes so far, so that the next one need not."""
        self._seen_by_ns = 0

    def is_needed(self, condition: object, catch_up: bool | None) -> bool:
        """Return whether a wait for a condition catches up, given its keyword ``catch_up``. Raises ValueError if that is no boolean."""
        if catch_up not in (None, True, False):
            raise ValueError(f"catch_up is {catch_up!r}; expected True, False or None")
        if catch_up is not None:
            return catch_up
        if isinstance(condition, StateCondition) and condition.counts_at_once:
            return False
        return self._is_served or self._plane.kernel.now_ns < self._seen_by_ns

    def steps(self, are_programs_idle: Callable[[], bool], timeout_ns: int | None) -> Iterator[int]:
        """Yield the times up to which the wait must run the cluster, one after the other, until the controllers have reacted.

        ``are_programs_idle`` returns whether the user's own controllers and spawned functions have nothing to do. The wait's timeout
        does not cut the steps short, or a short one would trust a stale status. But if they outlast the time ``timeout_ns``, that is
        yielded too. The wait fails if its condition is false then, since a condition that becomes true later is too late.
        """
        plane = self._plane
        until_ns = plane.kernel.now_ns + self._duration_ns_max
        while plane.kernel.now_ns < until_ns:
            if plane.is_settled and are_programs_idle():  # the whole cluster is idle
                return
            revision = plane.store.revision
            step_end_ns = min(plane.kernel.now_ns + self._reaction_ns, until_ns)
            if timeout_ns is not None and plane.kernel.now_ns <= timeout_ns < step_end_ns:
                yield timeout_ns
            yield max(step_end_ns, plane.kernel.now_ns)  # on several hosts, the condition's own requests can take time
            # A step without a write ends the chain of reactions. Slower work, such as a container's start, is not awaited.
            was_written = plane.store.revision != revision
            if not was_written and are_programs_idle() and not self._has_busy_controller():
                return

    def _has_busy_controller(self) -> bool:
        # A control plane on several hosts always has requests on its network, and a reaction cannot be told from a periodic request.
        if self._plane.hosts is not None:
            return True
        return any(worker.is_busy for worker in self._plane.controllers.workers)
