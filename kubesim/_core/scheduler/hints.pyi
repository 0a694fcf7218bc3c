"""Pods that every hint treats alike form a group."""

from collections.abc import Callable, Hashable, Iterable

from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.waiting import QueuedPod
from kubesim.scheduler.framework.contract import ClusterEvent, Hint
from kubesim.scheduler.queue.hints import Hints
from kubesim.types import Object

_EventRecord = tuple[ClusterEvent, Object | None, Object | None]  # (event, old object, new object)

class HintGroups:
    groups: dict[Hashable, dict[str, QueuedPod]]  # group key -> uid -> Pod
    def __init__(
        self,
        hints: Hints | Callable[[], Hints],
        claim_hints: tuple[Hint, ...],
        claims_of: Callable[[PodInfo], Iterable[str]],
        key_of_claim: Callable[[Object], str],
        devices_feature: int,
    ) -> None: ...
    def events(self) -> set[ClusterEvent]: ...
    def group_of(self, queued: QueuedPod) -> Hashable: ...
    def add(self, queued: QueuedPod) -> int: ...
    def remove(self, queued: QueuedPod) -> int: ...
    def may_help(self, queued: QueuedPod, event_record: _EventRecord) -> bool: ...
    def check(self, waiting: list[QueuedPod]) -> None: ...
