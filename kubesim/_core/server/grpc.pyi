from collections.abc import Callable
from typing import Any

from kubesim._core.server.streams import Stream

class Route:
    def __init__(
        self,
        decode: Callable[[bytes], Any],
        encode: Callable[[Any], bytes],
        open_exchange: Callable[[Any, Any], object],
        has_response_stream: bool,
    ) -> None: ...

class Dispatcher:
    message_bytes_max: int
    def __init__(
        self, routes: dict[str, Route], member: object, monitor: object, message_bytes_max: int, headers: bytes, ok_trailers: bytes
    ) -> None: ...
    def open_stream(self, common_name: str, stream: Stream) -> object: ...
