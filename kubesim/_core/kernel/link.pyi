from collections.abc import Callable
from typing import Any

from kubesim._core.kernel.event_queue import EventQueue
from kubesim._core.kernel.random import Stream

class NetworkCounts:
    sent: int
    duplicated: int
    delivered: int
    lost: int
    def __init__(self, sent: int, duplicated: int, delivered: int, lost: int) -> None: ...

class Link:
    source: str
    in_flight: int
    can_send: bool
    can_deliver: bool
    before_send: Callable[[], object] | None
    profile: Any
    def __init__(
        self, queue: EventQueue, stream: Stream, counts: NetworkCounts, source: str, receive: Callable[[str, Any], object], profile: Any
    ) -> None: ...
    @property
    def is_open(self) -> bool: ...
    def send(self, message: object) -> None: ...
    def linger_ns(self) -> int: ...
    def skip(self, message_count: int) -> None: ...
    def send_backdated(self, sent_ns: int, done_until_ns: int, message: object) -> int: ...

class Router:
    def send(self, source: str, destination: str, message: Any) -> None: ...
    def linger_ns(self, source: str, destination: str) -> int: ...
