from collections.abc import Callable, Mapping
from typing import Any

from kubesim._core.apiserver.requests import Request, StorageDescriptor
from kubesim._core.kernel.event_queue import EventQueue
from kubesim._core.kernel.trace import Trace
from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import RevisionStore
from kubesim.types import Object

def untrack_record(record: KeyValue | None) -> None: ...
def replicate_untracked(replica: RevisionStore, changes: list[KeyValue]) -> None: ...

class CommitRecorder:
    def __init__(
        self, clock: EventQueue, trace: Trace, compactor: Any, on_admission_change: Callable[[Any, int], object], audit: list[Any]
    ) -> None: ...
    def committed(
        self, request: Request, resource: StorageDescriptor, key: bytes, obj: Object, revision: int, is_deleted: bool
    ) -> None: ...

class TrustedCommits:
    count: int
    def __init__(
        self, resources: Mapping[str, StorageDescriptor], dynamic: Any, etcd: Any, log: CommitRecorder, binding_response: Object
    ) -> None: ...
    def write(self, request: Request) -> Object | None: ...
    def prepare(self, request: Request) -> tuple[Any, ...] | None: ...
    def committed(self, request: Request, put: tuple[Any, ...], revision: int) -> Object: ...
