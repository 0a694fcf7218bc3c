"""Raft as a pure library. The methods of ``Node`` (``step``, ``tick``, ``ready``) take and return data, with no I/O and no clock.

It behaves as go.etcd.io/raft/v3 does and is tested against that library's data-driven cases: pre-vote, check-quorum, joint consensus,
learners, leadership transfer, ReadIndex and lease reads, flow control, and asynchronous storage writes.
"""

from kubesim._core.raft import messages, quorum
from kubesim._core.raft.log import MemoryStorage, RaftLog
from kubesim._core.raft.messages import (
    CANDIDATE,
    CONF_CHANGE,
    CONF_CHANGE_V2,
    EMPTY_SNAPSHOT,
    FOLLOWER,
    LEADER,
    NONE,
    NORMAL,
    PRE_CANDIDATE,
    Compacted,
    ConfChange,
    ConfState,
    Entry,
    HardState,
    Message,
    RaftError,
    Ready,
    Settings,
    Snapshot,
    Unavailable,
)
from kubesim._core.raft.node import Node
from kubesim._core.raft.progress import REPLICATE, Progress
from kubesim._core.raft.state import Raft
