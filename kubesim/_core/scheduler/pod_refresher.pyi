from typing import Any

from kubesim._core.apiserver.delivery import Cache

class PodRefresher:
    def __init__(
        self,
        cache: Cache,
        records: dict[str, Any],
        relevant_mask: int,
        signal_bit: int,
        start_time_bit: int,
        started_rows: Any,
    ) -> None: ...
    def on_change(self, key: str, old: dict[str, Any] | None, new: dict[str, Any] | None) -> None: ...
