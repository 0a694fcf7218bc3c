"""The etcd leases through which Events expire an hour after their last write. Many Events share one lease.

A lease is reused for 60 s or 1,000 Events. Its TTL is 5 % (at most 60 s) longer than an Event's, so that no Event expires early.

Upstream: storage/etcd3/lease_manager.go.
"""

from collections.abc import Generator
from typing import Any

from kubesim._core.apiserver.events import SharedLease
from kubesim.etcd.requests import Grant
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND

EVENT_TTL_SECONDS = 3_600
REUSE_NS = 60 * SECOND
REUSE_OBJECTS_MAX = 1_000
LEASE_MARGIN_SECONDS = min(60, EVENT_TTL_SECONDS // 20)  # how much longer a lease lives than an Event
LEASE_TTL_SECONDS = EVENT_TTL_SECONDS + LEASE_MARGIN_SECONDS


class EventLeases(SharedLease):
    """Tracks the lease that written Events are attached to.

    The inherited ``current()`` counts one more use of that lease and returns its ID. It returns 0 if the lease may not be reused any more,
    and the caller must then call ``grant``.
    """

    __slots__ = ("_kernel", "_newest_lease_id")

    def __init__(self, kernel: Kernel) -> None:
        super().__init__(kernel)
        self._kernel = kernel
        self._newest_lease_id = 0

    def grant(self) -> Generator[Any, Any, int]:
        """Grant a lease that outlives an Event written now, and return its ID. Concurrent requests may get the same lease."""
        lease: int = yield Grant(LEASE_TTL_SECONDS)  # an etcd request, which the apiserver executes
        return self.use_granted(lease)

    def use_granted(self, lease: int) -> int:
        """Use a lease that etcd has just granted, and return its ID."""
        if lease == self._newest_lease_id:
            self.current()  # count one more use
        else:
            self._newest_lease_id = lease
            self.switch_lease(lease, REUSE_OBJECTS_MAX - 1, self._kernel.now_ns + REUSE_NS)
        return lease
