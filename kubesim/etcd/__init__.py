"""An implementation of etcd: keys, transactions, watches and leases over the MVCC store, and the Raft members that replicate them.

This package exports the types that ``kubesim.Store`` and the clients of ``kubesim.Quorum`` take and return. Each is imported on first use.

``Store`` and a quorum's client share their methods. ``etcd/library/keyspace.py:Keyspace`` turns calls into the requests that the apiserver
also uses, and only the execution of a request differs. ``Store`` overrides five methods with compiled ones, because a Python frame costs
more than a read.

Raft and the network's links are compiled; the member around them is Python. Messages and entries stay named tuples, so tests can compare
each ``Ready`` with that of the Python implementation in ``tests/etcd/raft/reference``, and the log's format does not depend on Cython. The
deliberate bugs subclass the compiled classes.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kubesim._core.store.plain_calls import KeyValues as KeyValues
    from kubesim._core.store.records import KeyValue as KeyValue
    from kubesim._core.store.revision_store import Compacted as Compacted
    from kubesim._core.store.revision_store import FutureRevision as FutureRevision
    from kubesim.etcd.errors import EtcdError as EtcdError
    from kubesim.etcd.errors import LeaseNotFound as LeaseNotFound
    from kubesim.etcd.library.errors import OutcomeUnknown as OutcomeUnknown
    from kubesim.etcd.library.errors import Unavailable as Unavailable
    from kubesim.etcd.library.keyspace import Keyspace as Keyspace
    from kubesim.etcd.library.keyspace import LeaseStatus as LeaseStatus
    from kubesim.etcd.library.store import Store as Store
    from kubesim.etcd.library.transactions import Delete as Delete
    from kubesim.etcd.library.transactions import Get as Get
    from kubesim.etcd.library.transactions import Key as Key
    from kubesim.etcd.library.transactions import Put as Put
    from kubesim.etcd.library.transactions import Range as Range
    from kubesim.etcd.library.transactions import Txn as Txn
    from kubesim.etcd.library.transactions import TxnResult as TxnResult
    from kubesim.etcd.library.watch import Watch as Watch

_NAMES_BY_MODULE = {
    "kubesim._core.store.plain_calls": "KeyValues",
    "kubesim._core.store.records": "KeyValue",
    "kubesim._core.store.revision_store": "Compacted FutureRevision",
    "kubesim.etcd.errors": "EtcdError LeaseNotFound",
    "kubesim.etcd.library.errors": "OutcomeUnknown Unavailable",
    "kubesim.etcd.library.keyspace": "Keyspace LeaseStatus",
    "kubesim.etcd.library.store": "Store",
    "kubesim.etcd.library.transactions": "Delete Get Key Put Range Txn TxnResult",
    "kubesim.etcd.library.watch": "Watch",
}
_MODULE_BY_NAME = {name: module for module, names in _NAMES_BY_MODULE.items() for name in names.split()}
__all__ = [
    "Compacted",
    "Delete",
    "EtcdError",
    "FutureRevision",
    "Get",
    "Key",
    "KeyValue",
    "KeyValues",
    "Keyspace",
    "LeaseNotFound",
    "LeaseStatus",
    "OutcomeUnknown",
    "Put",
    "Range",
    "Store",
    "Txn",
    "TxnResult",
    "Unavailable",
    "Watch",
]


def __getattr__(name: str) -> Any:
    """Import a public name at its first use."""
    if name not in _MODULE_BY_NAME:
        raise AttributeError(f"module 'kubesim.etcd' has no attribute {name!r}")
    return getattr(import_module(_MODULE_BY_NAME[name]), name)
