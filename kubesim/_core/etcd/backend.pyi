"""Type stubs for the backend's size and quota. The .pyx file of the same name has the documentation."""

from collections.abc import Iterable
from typing import Any

from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import RevisionStore

QUOTA_BYTES: int
FILE_BYTES_MIN: int
RECORD_BYTES: int

def stored_bytes(records: Iterable[KeyValue]) -> int: ...
def quota_cost(kind: str, message: dict[str, Any]) -> int | None: ...

class Backend:
    quota_bytes: int
    used_bytes: int
    file_bytes: int
    def __init__(self, store: RevisionStore) -> None: ...
    def update(self) -> None: ...
    def file_size(self) -> tuple[int, int]: ...
    def set_file_size(self, revision: int, file_bytes: int) -> None: ...
    def fits_quota(self, cost_bytes: int | None) -> bool: ...
