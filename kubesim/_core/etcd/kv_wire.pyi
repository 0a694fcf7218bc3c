from typing import Any

from kubesim._core.api.protobuf import Layout
from kubesim._core.etcd.kv_types import Operation

class WireRequest:
    encoded: bytes
    request: Operation
    quota_cost: int | None
    is_serializable: bool

def read_request(kind: str, layout: Layout, data: bytes) -> WireRequest: ...
def message_fields(message: dict[str, Any] | WireRequest) -> dict[str, Any]: ...
