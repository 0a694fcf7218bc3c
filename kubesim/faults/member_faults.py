"""Faults of an etcd member's disk and clock. Each returns its undo, and overlapping faults combine."""

from collections.abc import Callable

from kubesim.etcd.clock import RATE_PPM_MAX
from kubesim.etcd.cluster import EtcdCluster


class MemberFaults:
    """The active disk and clock faults of the member at a place in the network."""

    def __init__(self, etcd: EtcdCluster, place: str) -> None:
        self._etcd = etcd
        self._place = place
        self._fsyncs_ns: list[int] = []
        self._rates_ppm: list[int] = []

    def slow_disk(self, latency_ns: int) -> Callable[[], None]:
        """Make each fsync take this long. Of several, the slowest counts."""
        return self._hold(self._fsyncs_ns, latency_ns)

    def drift_clock(self, rate_ppm: int) -> Callable[[], None]:
        """Make the clock gain this many microseconds a second. Several add up, to half or one and a half times the true speed."""
        return self._hold(self._rates_ppm, rate_ppm)

    def _hold(self, active: list[int], value: int) -> Callable[[], None]:
        def undo() -> None:
            active.remove(value)
            self._apply()

        active.append(value)
        self._apply()
        return undo

    def _apply(self) -> None:
        etcd = self._etcd
        etcd.slow_disk(self._place, max(self._fsyncs_ns, default=etcd.disk_profile.fsync_ns))
        etcd.skew(self._place, max(-RATE_PPM_MAX, min(sum(self._rates_ppm), RATE_PPM_MAX)))
