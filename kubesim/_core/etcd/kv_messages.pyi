"""Type stubs for the conversions of KV messages. The .pyx file of the same name has the documentation."""

from typing import Any

from kubesim._core.etcd.kv_types import Operation

KINDS: tuple[str, ...]

def execute_message(state: object, kind: str, message: dict[str, Any], request: Operation = None) -> dict[str, Any]: ...
def request_of(kind: str, message: dict[str, Any], depth: int = 0) -> Any: ...
def is_serializable(kind: str, message: dict[str, Any]) -> bool: ...
