"""Type stubs for the backend's size and quota. The .pyx file of the same name has the documentation."""

from collections.abc import Iterable
from typing import Any

from kubesim._core.store.records import KeyValue

QUOTA_BYTES: int
FILE_BYTES_MIN: int
RECORD_BYTES: int

def stored_bytes(records: Iterable[KeyValue]) -> int: ...
def quota_cost(kind: str, message: dict[str, Any]) -> int | None: ...

class Backend:
    quota_bytes: int
    used_bytes: int
    file_bytes: int
    def grow(self, size_bytes: int) -> None: ...
    def defragment(self) -> None: ...
    def fits_quota(self, cost_bytes: int | None) -> bool: ...
