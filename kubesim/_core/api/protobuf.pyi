from typing import Any

from kubesim._core.store.records import KeyValue

DEPTH_MAX: int
KINDS: dict[str, int]

class DecodeError(ValueError): ...
class SharedMessage(dict[str, Any]): ...

class Layout:
    def __init__(self, is_proto2: bool = False) -> None: ...
    def add(
        self,
        name: str,
        number: int,
        kind: str,
        in_oneof: bool = False,
        is_repeated: bool = False,
        enum: tuple[str, ...] = (),
        message: Layout | None = None,
        *,
        keeps_zero: bool = False,
        is_inline: bool = False,
        is_map: bool = False,
        convert: tuple[Any, Any] = ...,
    ) -> None: ...
    def encode(self, value: dict[str, Any]) -> bytes: ...
    def decode(self, data: bytes, depth_max: int = ...) -> dict[str, Any]: ...

def encode_key_value(record: KeyValue) -> bytes: ...
