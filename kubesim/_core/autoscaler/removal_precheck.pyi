from collections.abc import Container
from typing import Any

from kubesim._core.autoscaler.search import Search

class ReplacementNodes:
    width: int
    def __init__(self, free_CR: Any, price_C: Any, type_C: Any) -> None: ...

class RemovalPrecheck:
    def __init__(
        self,
        view: Any,
        search: Search,
        everywhere: Search,
        others: list[Any] | None,
        choices: ReplacementNodes,
        keeps_spot: bool,
        is_plain: Any,
    ) -> None: ...
    def first_possible(self, rows: list[int], start: int, explained: Container[str] | None) -> int: ...
    def is_possible(self, nodes: list[Any]) -> bool: ...
