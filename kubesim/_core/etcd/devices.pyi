from collections.abc import Callable
from typing import Any

from kubesim._core.raft.messages import Entry, HardState, Snapshot

class Port:
    member: object
    def __init__(self, network: object, host: str, receive_other: Callable[[str, Any], object]) -> None: ...
    def send(self, destination: str, message: object) -> None: ...
    def receive(self, source: str, message: object) -> None: ...

class LogWriter:
    records: list[Snapshot | Entry | HardState]
    synced_count: int
    profile: Any
    storage: Any
    def write(
        self,
        snapshot: Snapshot | None,
        entries: tuple[Entry, ...],
        hard_state: HardState | None,
        must_sync: bool,
        done: Callable[[], object],
    ) -> bool: ...
