from typing import Any

KEYS_MAX: int

class Reads(dict[Any, Reads]):
    is_whole: bool
    def part_of(self, value: Any) -> Any: ...
    def view(self, value: Any) -> Any: ...
    def paths(self, prefix: str = "") -> list[str]: ...

class View:
    value: Any
    reads: Reads
    children: dict[Any, Any]
    def whole(self) -> Any: ...
