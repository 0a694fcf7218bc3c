"""The back-off of container restarts and image pulls: 10 s, doubling up to 5 min, and reset after 10 min without a retry.

As upstream, the first retry is immediate. It sets the delay that applies after the next failure, counted from that failure.

Upstream: client-go/util/flowcontrol/backoff.go, pkg/kubelet/kuberuntime (doBackOff), pkg/kubelet/images.
"""

from kubesim.kernel.time import SECOND

BACKOFF_FIRST_NS = 10 * SECOND
BACKOFF_NS_MAX = 300 * SECOND


class Backoff:
    """The back-off of one container or image. ``delay_ns`` is 0 before the first retry."""

    __slots__ = ("delay_ns", "updated_ns")

    def __init__(self) -> None:
        self.delay_ns = 0
        self.updated_ns = 0  # the time of the last retry

    def due_ns(self, failed_ns: int) -> int:
        """The earliest time of a retry after a failure at ``failed_ns``."""
        if not self.delay_ns or self._is_stale(failed_ns):
            return failed_ns
        return failed_ns + self.delay_ns

    def record_retry(self, failed_ns: int, now_ns: int) -> None:
        """Record a retry at ``now_ns`` after a failure at ``failed_ns``, and increase the delay."""
        if not self.delay_ns or self._is_stale(failed_ns):
            self.delay_ns = BACKOFF_FIRST_NS
        else:
            self.delay_ns = min(2 * self.delay_ns, BACKOFF_NS_MAX)
        self.updated_ns = now_ns

    def _is_stale(self, time_ns: int) -> bool:
        return time_ns - self.updated_ns > 2 * BACKOFF_NS_MAX
