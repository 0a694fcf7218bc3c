from collections.abc import Callable, Mapping

from kubesim._core.apiserver.delivery import Event

class EventLog:
    base: int
    trim_count: int
    def __init__(self, trim_count: int) -> None: ...
    @property
    def events(self) -> list[Event]: ...

class Cursor:
    on_ready: Callable[[], object]
    is_open: bool
    def __init__(self, log: EventLog, on_ready: Callable[[], object], backlog: list[Event]) -> None: ...
    @property
    def position(self) -> int: ...
    def take(self) -> list[Event]: ...

def wake_cursors[Log: EventLog](logs: Mapping[Log, None]) -> None: ...
