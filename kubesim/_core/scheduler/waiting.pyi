"""waiting.pxd describes the fields.

A ``Cohort`` is one entry that stands for many unschedulable Pods. The string constants are the values of ``QueuedPod.place``, which says
in which part of the queue an entry is.
"""

from kubesim._core.scheduler.backlog import Backlog
from kubesim._core.scheduler.pods import PodInfo

GONE: str
ACTIVE: str
BACKOFF: str
ERROR_BACKOFF: str
WAITING: str
GATED: str
IN_FLIGHT: str
PARKED: str

class QueuedPod:
    info: PodInfo
    place: str
    timestamp_ns: int
    attempts: int
    failure_count: int
    error_count: int
    plugins: tuple[str, ...]
    gate: tuple[str, str] | None
    slot: int

class Cohort(QueuedPod):
    sequence: int
    since: int

class Unschedulable:
    backlog: Backlog | None
    entries: list[QueuedPod | None]
    cohorts: dict[Cohort, None]
    members: dict[int, QueuedPod]
