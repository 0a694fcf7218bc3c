"""An implementation of etcd: keys, transactions, watches and leases over the MVCC store, and the Raft members that replicate them.

This package exports the types that ``kubesim.Store`` and the clients of ``kubesim.Quorum`` take and return. Each is imported on first use.

A ``Store`` is a single etcd in this process, and a ``Quorum`` is a simulated etcd cluster.

``Store`` and a quorum's client share their methods. ``etcd/library/keyspace.py:Keyspace`` turns calls into the requests that the apiserver
also uses, and only the execution of a request differs. ``Store`` overrides five methods with compiled ones, because a Python frame costs
more than a read.

Raft and the network's links are compiled; the member around them is Python. Messages and entries stay named tuples, so tests can compare
each ``Ready`` with that of the Python implementation in ``tests/etcd/raft/reference``, and the log's format does not depend on Cython. The
deliberate bugs subclass the compiled classes.
"""

from kubesim._lazy import lazy_exports

__getattr__, __dir__, __all__ = lazy_exports(__name__)
