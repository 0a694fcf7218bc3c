"""etcd's transactions. ``_core/etcd/executor.pyx`` executes them."""

from kubesim._core.etcd.kv_types import OPERATIONS_MAX, Compare, Operation, TxnRequest, TxnResponse

__all__ = ["OPERATIONS_MAX", "Compare", "Operation", "TxnRequest", "TxnResponse"]
