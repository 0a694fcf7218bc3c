from typing import Protocol

from kubesim._core.raft.log import RaftLog
from kubesim._core.raft.membership import Tracker
from kubesim._core.raft.messages import ConfChange, ConfState, Message, Settings
from kubesim._core.raft.reads import ReadOnly

class Random(Protocol):
    def below(self, count: int, /) -> int: ...

class Raft:
    settings: Settings
    id: int
    term: int
    vote: int
    lead: int
    role: str
    learner: bool
    log: RaftLog
    tracker: Tracker
    read_only: ReadOnly
    transferee: int
    election_elapsed: int
    def __init__(self, settings: Settings, log: RaftLog, random: Random, applied: int = 0) -> None: ...
    def send(self, message: Message) -> None: ...
    def promotable(self) -> bool: ...
    def has_unapplied_change(self) -> bool: ...
    def apply_conf_change(self, change: ConfChange) -> ConfState: ...
