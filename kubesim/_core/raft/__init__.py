"""Raft, compiled; import it through ``kubesim.etcd.raft``. The reference implementation is in ``tests/etcd/raft/reference``.

From the bottom up: ``messages`` and ``fields`` (values), ``quorum`` and ``progress`` (who has what), ``membership`` (configurations),
``log``, ``reads``, ``state`` (one member's state and transitions), ``roles`` (what a message or a tick does to it), and ``node`` (the
interface to storage and network).
"""
