from collections.abc import Iterable
from typing import Any

from kubesim._core.etcd.kv_types import Operation

def execute_kv(state: object, request: Operation) -> Any: ...
def put_each(state: object, writes: Iterable[tuple[bytes, Any, int, int]]) -> list[Any]: ...
