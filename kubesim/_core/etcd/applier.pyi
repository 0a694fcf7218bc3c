"""Type stubs for the applier of committed requests. The .pyx file of the same name has the documentation."""

from collections.abc import Callable
from typing import Any

class Applier:
    def __init__(self, admit: Callable[..., None], run_handler: Callable[..., object], no_space_error: type[Exception]) -> None: ...
    def apply(self, state: object, now_ns: int, request: dict[str, Any]) -> dict[str, Any]: ...
