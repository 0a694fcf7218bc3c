"""Raft's values: settings, entries, snapshots, messages and membership changes.

Member IDs are positive integers, and ``NONE`` (0) is no member. ``APPEND_THREAD`` and ``APPLY_THREAD`` are the local targets of
asynchronous storage writes.
"""

from dataclasses import dataclass
from typing import Any, NamedTuple

NONE = 0
APPEND_THREAD = -1
APPLY_THREAD = -2

NO_LIMIT = (1 << 64) - 1

FOLLOWER = "follower"
CANDIDATE = "candidate"
PRE_CANDIDATE = "precandidate"
LEADER = "leader"

SAFE = "safe"  # a round of heartbeats confirms each read
LEASE_BASED = "lease-based"  # the leader relies on its election timeout, which needs bounded clock drift

NORMAL = "normal"
CONF_CHANGE = "conf_change"  # one change, the old kind
CONF_CHANGE_V2 = "conf_change_v2"  # several changes, or leaving a joint configuration

HUP = "MsgHup"
BEAT = "MsgBeat"
PROPOSE = "MsgProp"
APPEND = "MsgApp"
APPEND_RESPONSE = "MsgAppResp"
VOTE = "MsgVote"
VOTE_RESPONSE = "MsgVoteResp"
SNAPSHOT = "MsgSnap"
HEARTBEAT = "MsgHeartbeat"
HEARTBEAT_RESPONSE = "MsgHeartbeatResp"
UNREACHABLE = "MsgUnreachable"
SNAPSHOT_STATUS = "MsgSnapStatus"
CHECK_QUORUM = "MsgCheckQuorum"
TRANSFER_LEADER = "MsgTransferLeader"
TIMEOUT_NOW = "MsgTimeoutNow"
READ_INDEX = "MsgReadIndex"
READ_INDEX_RESPONSE = "MsgReadIndexResp"
PRE_VOTE = "MsgPreVote"
PRE_VOTE_RESPONSE = "MsgPreVoteResp"
STORAGE_APPEND = "MsgStorageAppend"
STORAGE_APPEND_RESPONSE = "MsgStorageAppendResp"
STORAGE_APPLY = "MsgStorageApply"
STORAGE_APPLY_RESPONSE = "MsgStorageApplyResp"
FORGET_LEADER = "MsgForgetLeader"

LOCAL_TYPES = frozenset(
    {HUP, BEAT, UNREACHABLE, SNAPSHOT_STATUS, CHECK_QUORUM, STORAGE_APPEND, STORAGE_APPEND_RESPONSE, STORAGE_APPLY, STORAGE_APPLY_RESPONSE}
)
RESPONSE_TYPES = frozenset(
    {
        APPEND_RESPONSE,
        VOTE_RESPONSE,
        HEARTBEAT_RESPONSE,
        UNREACHABLE,
        READ_INDEX_RESPONSE,
        PRE_VOTE_RESPONSE,
        STORAGE_APPEND_RESPONSE,
        STORAGE_APPLY_RESPONSE,
    }
)
AFTER_APPEND_TYPES = frozenset({APPEND_RESPONSE, VOTE_RESPONSE, PRE_VOTE_RESPONSE})  # sent once the state that they promise is durable
VOTE_TYPES = frozenset({VOTE, VOTE_RESPONSE, PRE_VOTE, PRE_VOTE_RESPONSE})  # carry the term of the campaign, not the sender's

CAMPAIGN_TRANSFER = "CampaignTransfer"  # context of a vote request that ignores the leader's lease


class RaftError(Exception):
    """A request that the protocol refuses; ``name`` is stable: proposal_dropped, peer_not_found, local_message."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name


class Compacted(Exception):
    """The entry was discarded, so a snapshot is needed."""


class Unavailable(Exception):
    """The log does not have the entry yet."""


@dataclass(frozen=True, slots=True)
class Settings:
    """How a member behaves. Times are ticks, sizes bytes."""

    id: int
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    message_bytes_max: int = NO_LIMIT
    applying_bytes_max: int = NO_LIMIT
    uncommitted_bytes_max: int = NO_LIMIT
    inflight_max: int = 256
    inflight_bytes_max: int = 0  # 0: no limit
    check_quorum: bool = False
    pre_vote: bool = False
    read_only: str = SAFE
    async_storage_writes: bool = False
    disable_proposal_forwarding: bool = False
    disable_conf_change_validation: bool = False
    step_down_on_removal: bool = False


class ConfChange(NamedTuple):
    """A membership change: ``changes`` is ((op, id), ...), op is voter, learner, remove or update; none: leave a joint configuration."""

    changes: tuple[tuple[str, int], ...]
    transition: str = "auto"  # auto, implicit (joint, left by itself) or explicit (joint, left on request)
    context: Any = None

    def leaves_joint(self) -> bool:
        """Whether this is the request to leave a joint configuration."""
        return not self.changes and self.transition == "auto"

    def enters_joint(self) -> bool:
        """Whether applying it goes through a joint configuration."""
        return self.transition != "auto" or len(self.changes) > 1

    def leaves_automatically(self) -> bool:
        """Whether the leader leaves the joint configuration by itself."""
        return self.transition != "explicit"


class Entry(NamedTuple):
    """One entry of the log. ``data`` is opaque for NORMAL, a ConfChange otherwise; ``size_bytes`` counts against the limits."""

    term: int
    index: int  # type: ignore[assignment]  # the field's own name; tuple.index is not used
    type: str
    data: Any
    size_bytes: int = 0


class ConfState(NamedTuple):
    """A configuration as it is stored in a snapshot; ids sorted."""

    voters: tuple[int, ...] = ()
    voters_outgoing: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False


class Snapshot(NamedTuple):
    """The applied state up to ``index``; ``data`` is opaque."""

    index: int  # type: ignore[assignment]
    term: int
    conf_state: ConfState
    data: Any = None


EMPTY_SNAPSHOT = Snapshot(0, 0, ConfState())


class HardState(NamedTuple):
    """What must be durable before messages leave."""

    term: int = 0
    vote: int = NONE
    commit: int = 0


class SoftState(NamedTuple):
    """What need not be durable: the leader's id and this member's role."""

    lead: int
    state: str


class ReadState(NamedTuple):
    """A linearizable read may be answered once ``index`` is applied."""

    index: int  # type: ignore[assignment]
    context: Any


class Message(NamedTuple):
    """One message. Unused fields are zero; ``reject_hint`` means something only with ``reject``."""

    type: str
    to: int = NONE
    from_: int = NONE
    term: int = 0
    log_term: int = 0
    index: int = 0  # type: ignore[assignment]
    entries: tuple[Entry, ...] = ()
    commit: int = 0
    vote: int = NONE
    snapshot: Snapshot | None = None
    reject: bool = False
    reject_hint: int = 0
    context: Any = None
    responses: tuple["Message", ...] = ()

    def signed(self, sender: int, term: int) -> "Message":
        """This message from ``sender`` in ``term``. Like ``_replace``, at a third of its cost."""
        return Message._make((self.type, self.to, sender, term, *self[4:]))


class Ready(NamedTuple):
    """The work that a member hands to its host. A field is None or empty if there is none of its kind."""

    soft_state: SoftState | None
    hard_state: HardState | None
    entries: tuple[Entry, ...]
    snapshot: Snapshot | None
    committed: tuple[Entry, ...]
    messages: tuple[Message, ...]
    read_states: tuple[ReadState, ...]
    must_sync: bool
