from collections.abc import Callable
from typing import Any

DEPTH_MAX: int

class PlainCodec:
    def __init__(
        self, records: dict[int, type], request_class: type, api_class: type, decode_request: Callable[[bytes], object]
    ) -> None: ...
    def pack(self, value: object, spill: Callable[[bytes], object] | None = None, prefix: bytes = b"") -> bytes: ...
    def unpack(self, data: bytes) -> Any: ...
