from collections.abc import Sequence
from typing import Any, final

from kubesim._core.observe.tally import WriteObserver
from kubesim.types import Object

@final
class PodRecord:
    state: Any
    initial: bool
    ended_ns: int | None
    unbound_status: Object | None
    def __init__(
        self,
        state: Any,
        created_ns: int,
        initial: bool,
        bound_ns: int | None,
        ready_ns: int | None,
        ended_ns: int | None,
        resizes: Sequence[tuple[int, Object]],
        number: int,
    ) -> None: ...
    @property
    def created_ns(self) -> int: ...
    @property
    def bound_ns(self) -> int | None: ...
    @property
    def ready_ns(self) -> int | None: ...
    @property
    def resizes(self) -> Sequence[tuple[int, Object]]: ...
    @property
    def number(self) -> int: ...

class PodHistories(WriteObserver):
    @property
    def pods(self) -> dict[str, PodRecord]: ...
    def record_pod(self, time_ns: int, pod: Object, is_removed: bool, is_resized: bool) -> None: ...
