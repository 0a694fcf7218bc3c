from collections.abc import Callable, Mapping
from typing import Any

from kubesim._core.apiserver.commit import CommitRecorder
from kubesim._core.apiserver.requests import Request
from kubesim._core.kernel.event_queue import EventQueue
from kubesim._core.kernel.random import Stream
from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import RevisionStore
from kubesim.types import Object

class EventTemplate:
    namespace: str

class LazyEvent:
    template: EventTemplate
    name: str
    def request(self) -> Request: ...

def with_reason(records: list[KeyValue], reason: str) -> list[KeyValue]: ...

class SharedLease:
    def __init__(self, clock: EventQueue) -> None: ...
    def current(self) -> int: ...
    def switch_lease(self, lease_id: int, use_count: int, until_ns: int) -> None: ...

class EventSink: ...

class BatchingSink(EventSink):
    batch: list[LazyEvent]
    def __init__(self, clock: EventQueue, on_first: Callable[[], object]) -> None: ...
    def close(self) -> None: ...

class ServerSink(EventSink):
    count: int
    def __init__(
        self,
        prefix: str,
        log: CommitRecorder,
        store: RevisionStore,
        uids: Stream,
        lease: SharedLease,
        leases: Any,
        admit: Callable[[Request], tuple[Mapping[str, int], Object | None] | None],
        freeze: Callable[[Object], Object] | None = None,
        is_closed: Callable[[str], bool] | None = None,
    ) -> None: ...
    def invalidate(self) -> None: ...
    def writes(self, events: list[LazyEvent]) -> list[tuple[bytes, LazyEvent, int, int]]: ...
    def committed(self, event: LazyEvent, revision: int) -> None: ...
