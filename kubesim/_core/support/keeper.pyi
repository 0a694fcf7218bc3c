"""See keeper.pyx."""

from typing import Any

from kubesim._core.support.delivery import Cache

class Keeper:
    def __init__(
        self, cache: Cache, records: dict[str, Any], unsettled: dict[str, Any], concerning: int, signal: int, started: int, starts: Any
    ) -> None: ...
    def on_change(self, key: str, old: dict[str, Any] | None, new: dict[str, Any] | None) -> None: ...
