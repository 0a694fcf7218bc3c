"""Type stubs for the executor of KV requests. The .pyx file of the same name has the documentation."""

from typing import Any

from kubesim._core.etcd.kv_types import Operation

def execute_kv(state: object, request: Operation) -> Any: ...
