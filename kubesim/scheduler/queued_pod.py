"""The entries of the scheduling queue: single Pods, and cohorts of screened Pods that move through it together."""

from array import array

from kubesim.scheduler.pod_facts import PodInfo

GONE, ACTIVE, BACKOFF, ERROR_BACKOFF = "gone", "active", "backoff", "error-backoff"
WAITING, GATED, IN_FLIGHT, PARKED = "waiting", "gated", "in-flight", "parked"


class QueuedPod:
    """A Pod in the queue, or in flight."""

    __slots__ = ("attempts", "error_count", "failure_count", "gate", "info", "place", "plugins", "slot", "ticket", "timestamp_ns")

    def __init__(self, info: PodInfo, now_ns: int) -> None:
        self.info = info
        self.place = GONE
        self.timestamp_ns = now_ns  # when it entered the queue, or failed last
        self.ticket = 0  # orders equal timestamps; a heap entry with another ticket is stale
        self.attempts = 0  # without the skipped ones
        self.failure_count = 0  # times found unschedulable, skipped attempts included
        self.error_count = 0  # errors in a row
        self.plugins: tuple[str, ...] = ()  # the plugins that rejected it last
        self.gate: tuple[str, str] | None = None
        self.slot = -1  # in the backlog screen, while a cohort holds its position, timestamp and failure count

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.info.key} {self.place}>"


class Cohort(QueuedPod):
    """Consecutive screened Pods with one sort key and back-off. ``info`` is any of them, and serves only to sort the cohort."""

    __slots__ = ("since", "slots")

    def __init__(self, info: PodInfo, now_ns: int, failure_count: int, slots: "array[int]", since: int) -> None:
        super().__init__(info, now_ns)
        self.failure_count = failure_count
        self.slots = slots  # in queue order
        self.since = since  # the screen's clock when none of them could be placed
