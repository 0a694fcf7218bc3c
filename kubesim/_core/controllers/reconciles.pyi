"""Type stubs for a controller's reconcile loop. The .pyx file of the same name has the documentation."""

from kubesim._core.apiserver.requests import Request
from kubesim.api.errors import ApiError

AWAITED_RESOURCES: dict[str, str]

class ReconcileLoop:
    def __init__(self, worker: object, action_types: tuple[type, type, type]) -> None: ...
    @property
    def reconcile_count(self) -> int: ...
    @property
    def failures(self) -> dict[str, list[tuple[Request, ApiError]]]: ...
    def process(self) -> bool: ...
