"""See ledger.pyx."""

from collections.abc import Callable, Generator, Mapping
from typing import Any

from kubesim._core.kernel.agenda import Agenda
from kubesim._core.kernel.trace import Trace
from kubesim._core.store.revision_store import RevisionStore
from kubesim._core.support.requests import Request, Shelf

Write = tuple[bytes, Any, int, int]

class Ledger:
    has_others: bool
    standing: dict[str, Any]
    audit: list[Callable[[int, Request, dict[str, Any], int], object]]
    def __init__(
        self,
        clock: Agenda,
        trace: Trace,
        store: RevisionStore,
        is_here: bool,
        put_elsewhere: Callable[[bytes, Any, int, int], int],
        compactor: Any,
        on_policy: Callable[[Any, int], object],
        seal: Callable[[Any], Any] | None,
        shelves: Mapping[str, Shelf],
        plain: Mapping[tuple[str, str], tuple[Callable[[Any, Any, Request], Write | None], Any]],
    ) -> None: ...
    def handle(self, request: Request) -> Generator[Any, Any, Any]: ...
    def answered(self, verb: Generator[Any, Any, Any], asked: tuple[Any, ...]) -> Any: ...
    def by_verb(self, request: Request) -> Any: ...
    def go_on(self, verb: Generator[Any, Any, Any], answer: Any) -> Any: ...
    def call(self, request: Request) -> Any: ...
    def made(self, request: Request, make: Callable[[Any, Any, Request], Write | None]) -> Write | None: ...
    def report(self, shelf: Shelf, request: Request) -> Write | None: ...
    def committed(self, request: Request, shelf: Shelf, key: bytes, obj: Any, revision: int, is_gone: bool = False) -> None: ...
