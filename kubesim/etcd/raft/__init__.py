"""Raft as a pure library: ``step``, ``tick`` and ``ready`` take and return data, with no I/O and no clock.

It behaves as go.etcd.io/raft/v3 does and is tested against that library's data-driven cases: pre-vote, check-quorum, joint consensus,
learners, leadership transfer, ReadIndex and lease reads, flow control, and asynchronous storage writes.
"""

from kubesim.etcd.raft import messages, quorum
from kubesim.etcd.raft.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Raft, Settings
from kubesim.etcd.raft.log import EMPTY_SNAPSHOT, Compacted, MemoryStorage, RaftLog, Unavailable
from kubesim.etcd.raft.messages import (
    CONF_CHANGE,
    CONF_CHANGE_V2,
    NONE,
    NORMAL,
    ConfChange,
    ConfState,
    Entry,
    HardState,
    Message,
    RaftError,
    Snapshot,
)
from kubesim.etcd.raft.node import Node, Ready

__all__ = [
    "CANDIDATE",
    "CONF_CHANGE",
    "CONF_CHANGE_V2",
    "EMPTY_SNAPSHOT",
    "FOLLOWER",
    "LEADER",
    "NONE",
    "NORMAL",
    "PRE_CANDIDATE",
    "Compacted",
    "ConfChange",
    "ConfState",
    "Entry",
    "HardState",
    "MemoryStorage",
    "Message",
    "Node",
    "Raft",
    "RaftError",
    "RaftLog",
    "Ready",
    "Settings",
    "Snapshot",
    "Unavailable",
    "messages",
    "quorum",
]
