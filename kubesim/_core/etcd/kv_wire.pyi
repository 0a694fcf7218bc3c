"""Type stubs for the KV service's protobuf. The .pyx file of the same name has the documentation."""

from typing import Any

from kubesim._core.api.protobuf import Layout
from kubesim._core.etcd.kv_types import Operation, Response

class WireRequest:
    encoded: bytes
    request: Operation
    quota_cost: int | None
    is_serializable: bool
    def encode_response(self, result: Response, cluster_id: int, member_id: int, term: int) -> bytes: ...

def read_request(kind: str, layout: Layout, data: bytes) -> WireRequest: ...
def message_fields(message: dict[str, Any] | WireRequest) -> dict[str, Any]: ...
