"""Let the controllers see the caller's writes before ``Cluster.run_until`` trusts a status.

On a real cluster, a status shows a write by the time that kubectl returns. Here the clock is paused between calls, so the status is
still the one from before the write.
"""

from collections.abc import Callable, Iterable

from kubesim.cluster.control_plane import ControlPlane
from kubesim.controllers.runner import BUSY_NS
from kubesim.kernel.time import SECOND
from kubesim.types import Object

BATCHING_NS = 2 * SECOND  # longer than any controller collects events before it writes a status
WATCHES_MAX = 4  # in a row, as from a Pod over its ReplicaSet and its Deployment to a custom resource


class CatchUp:
    """Follows the caller's reads and writes.

    Attributes:
        status_reads: How often the caller has read a status that a controller derives from other objects.
    """

    def __init__(self, plane: ControlPlane, watch_latency_ns: int, is_served: bool) -> None:
        self.status_reads = 0
        self._plane = plane
        self._is_served = is_served  # the caller may then write over HTTP too
        self._step_ns = watch_latency_ns + 2 * BUSY_NS
        self._span_ns = BATCHING_NS + WATCHES_MAX * self._step_ns
        self._seen_by_ns = 0
        self._deleted_resource = ""

    def note_write(self, deleted_resource: str = "") -> None:
        """Record that the caller changes the cluster now."""
        self._seen_by_ns = self._plane.kernel.now_ns + self._span_ns
        self._deleted_resource = deleted_resource

    def note_read(self, resource: str, objects: Iterable[Object]) -> None:
        """Record a read. A list of what the caller has just deleted shows the deletion, which a controller may soon undo."""
        if resource not in ("pods", self._deleted_resource):
            self.status_reads += any("status" in each for each in objects)

    @property
    def is_due(self) -> bool:
        """Whether a write of the caller may still be unseen."""
        return self._is_served or self._plane.kernel.now_ns < self._seen_by_ns

    def run(self, run_until_false: Callable[[int], bool], are_programs_idle: Callable[[], bool], until_ns: int) -> None:
        """Run until the controllers pause, or ``run_until_false(deadline_ns)`` reports that the condition no longer holds."""
        plane = self._plane
        until_ns = min(until_ns, plane.kernel.now_ns + self._span_ns)
        while plane.kernel.now_ns < until_ns and not (plane.is_settled and are_programs_idle()):
            revision = plane.store.revision
            if run_until_false(min(plane.kernel.now_ns + self._step_ns, until_ns)):
                return
            if plane.store.revision == revision and are_programs_idle() and not self._has_busy_controller():
                return

    def _has_busy_controller(self) -> bool:
        if self._plane.hosts is not None:
            return True  # the requests that are under way on the network cannot be told from the periodic ones
        return any(worker.is_busy for worker in self._plane.controllers.workers)
