"""Events live for an hour: they are written under etcd leases that are shared by many of them.

Upstream: storage/etcd3/lease_manager.go: a lease serves for 60 s or 1,000 objects and lives 5 % (at most 60 s) longer than its objects.
"""

from collections.abc import Generator
from typing import Any

from kubesim._core.support.events import SharedLease
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND

EVENT_TTL_SECONDS = 3_600
REUSE_NS = 60 * SECOND
REUSE_OBJECTS_MAX = 1_000
LONGER_SECONDS = min(60, EVENT_TTL_SECONDS // 20)


class EventLeases(SharedLease):
    """Gives out the lease that the next Event is written under: ``current()``, or a new one when that is 0."""

    __slots__ = ("_kernel", "_newest")

    def __init__(self, kernel: Kernel) -> None:
        super().__init__(kernel)
        self._kernel = kernel
        self._newest = 0

    def grant(self) -> Generator[Any, Any, int]:
        """A new lease, which outlives an Event written now; gives its number. Those who ask at the same time may get the same one."""
        lease: int = yield ("grant", EVENT_TTL_SECONDS + LONGER_SECONDS)
        if lease == self._newest:
            self.current()  # one more of its times
        else:
            self._newest = lease
            self.serve(lease, REUSE_OBJECTS_MAX - 1, self._kernel.now_ns + REUSE_NS)
        return lease
