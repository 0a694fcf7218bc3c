"""Type stubs for HPACK's decoder. The .pyx file of the same name has the documentation."""

class HpackError(ValueError): ...

class Headers(dict[str, str]):
    repeated: list[tuple[str, str]]
    size_bytes: int

class Decoder:
    def __init__(self, header_bytes_max: int = ...) -> None: ...
    def decode(self, block: bytes) -> Headers: ...
