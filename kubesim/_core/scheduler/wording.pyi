from collections.abc import Callable
from typing import Any

from kubesim._core.scheduler.placement import Demand, Rows

class Wording:
    preempts: bool
    reasons: tuple[str, ...]
    plugins: tuple[str, ...]
    post_filter: Any
    def __init__(
        self,
        table: Any,
        open_N: Any,
        histogram: dict[str, int],
        plugins: tuple[tuple[str, ...], tuple[str, ...]],
        preempts: bool,
        post_filter_of: Callable[[int], Any],
    ) -> None: ...
    def message(self, demand: Demand, extra: Rows | None) -> str: ...
