from collections.abc import Callable
from typing import Any

from kubesim._core.scheduler.pod_views import Reads

class NodeReader:
    _table: Any
    _row: int
    @property
    def name(self) -> str:
        """The node's name."""
    @property
    def labels(self) -> dict[str, str]:
        """A copy of the node's labels."""
    @property
    def pods(self) -> list[dict[str, Any]]:
        """The bound and assumed Pods on the node, in the order they were added. Do not change them."""

def allocatable_amount(node: NodeReader, resource: str, /) -> int: ...
def free_amount(node: NodeReader, resource: str, /) -> int: ...

class TypeChecked:
    method: Callable[..., Any]
    def __init__(self, method: Callable[..., Any], types: tuple[type, ...], make_error: Callable[[Any], Exception]) -> None: ...
    def __call__(self, *arguments: Any) -> Any: ...
    def __getattr__(self, name: str) -> Any: ...

class NodeCalls:
    reasons: list[Any]
    filtered_count: int
    scored_count: int
    has_filtered_by_pods: bool
    def __init__(self, view_class: type[NodeReader], reads: Reads) -> None: ...
    def codes(self, table: Any, filter_node: Callable[[Any, Any], Any], pod: Any, rows: list[int]) -> list[int]: ...
    def scores(self, table: Any, score_node: Callable[[Any, Any], Any], pod: Any, rows: list[int]) -> list[float]: ...
