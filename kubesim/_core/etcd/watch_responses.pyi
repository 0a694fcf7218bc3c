from collections.abc import Callable
from typing import Any

from kubesim._core.store.records import Change
from kubesim._core.store.revision_store import RevisionStore

def event_of(change: Change, wants_previous: bool, compact_revision: int) -> dict[str, Any]: ...

class WatchResponses:
    def __init__(self, store: RevisionStore, header_at: Callable[[int], dict[str, Any]]) -> None: ...
    def send_each_revision(self, changes: list[Change], watch_id: int, wants_previous: bool, send: Callable[[Any], object]) -> None: ...
