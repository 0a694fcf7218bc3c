"""How a Raft member reacts to a tick or a message in each of its roles: leader, candidate and follower.

``node.pyx`` calls ``tick`` and ``step``. The member's state and its transitions are in ``state.pyx``.

The code follows etcd's Raft library and uses its terms. ``Incoming`` is a received message whose fields are unpacked into C values. A
function that returns ``int`` returns 0, or -1 to signal a Python exception, so ``return f(...)`` only means "call f, and stop here".

Upstream: Step, stepLeader, stepCandidate and stepFollower of raft/raft.go.
"""

from libc.stdint cimport int64_t, uint64_t

from kubesim._core.raft cimport fields
from kubesim._core.raft.fields cimport ENTRY_TYPE, entry_field, index_of, new_message, total_size, unpack
from kubesim._core.raft.progress cimport Progress

from kubesim._core.raft import messages, quorum
from kubesim._core.raft.messages import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    NONE,
    NORMAL,
    PRE_CANDIDATE,
    ConfChange,
    Entry,
    Message,
    RaftError,
    ReadState,
)
from kubesim._core.raft.progress import PROBE, REPLICATE, SNAPSHOT


cdef int tick(Raft raft) except -1:
    raft.election_elapsed += 1
    if raft.role == LEADER:
        tick_leader(raft)
    elif raft.election_elapsed >= raft.randomized_election_ticks and raft.promotable():
        raft.election_elapsed = 0
        start_election(raft)
    return 0


cdef int tick_leader(Raft raft) except -1:
    raft.heartbeat_elapsed += 1
    if raft.election_elapsed >= raft.election_ticks:
        raft.election_elapsed = 0
        raft.transferee = NONE  # a transfer that takes an election timeout has failed
        if raft.settings.check_quorum:
            check_quorum(raft)
    if raft.role == LEADER and raft.heartbeat_elapsed >= raft.heartbeat_ticks:
        raft.heartbeat_elapsed = 0
        raft.broadcast_heartbeat()
    return 0


cdef int step(Raft raft, Incoming message) except -1:
    # Process one message. Raises RaftError("proposal_dropped"). Local messages have term 0, and skip the comparison of terms.
    if message.term > raft.term:
        if is_in_lease(raft, message):
            return 0
        on_higher_term(raft, message)
    elif message.term and message.term < raft.term:
        return on_lower_term(raft, message)
    if message.kind == fields.HUP:  # a local request to start an election
        return start_election(raft)
    if message.kind == fields.STORAGE_APPEND_RESPONSE:
        return on_written(raft, message)
    if message.kind == fields.STORAGE_APPLY_RESPONSE:
        return on_applied(raft, message)
    if message.kind in (fields.VOTE, fields.PRE_VOTE):
        return on_vote_request(raft, message)
    if raft.role == LEADER:
        return step_leader(raft, message)
    if message.kind in (fields.APPEND, fields.HEARTBEAT, fields.SNAPSHOT):
        return on_leader_message(raft, message)
    return step_follower(raft, message) if raft.role == FOLLOWER else step_candidate(raft, message)


# -- in every role


cdef bint is_in_lease(Raft raft, Incoming message) except -1:
    # A member that has heard from a leader within the election timeout ignores vote requests.
    if message.kind not in (fields.VOTE, fields.PRE_VOTE) or message.context == messages.CAMPAIGN_TRANSFER:
        return False
    return raft.settings.check_quorum and raft.lead != NONE and raft.election_elapsed < raft.election_ticks


cdef int on_higher_term(Raft raft, Incoming message) except -1:
    if message.kind == fields.PRE_VOTE or (message.kind == fields.PRE_VOTE_RESPONSE and not message.reject):
        return 0  # a pre-vote carries a future term, which must not be adopted
    is_from_leader = message.kind in (fields.APPEND, fields.HEARTBEAT, fields.SNAPSHOT)
    return raft.become_follower(message.term, message.sender if is_from_leader else NONE)


cdef int on_lower_term(Raft raft, Incoming message) except -1:
    if message.kind in (fields.HEARTBEAT, fields.APPEND) and (raft.settings.check_quorum or raft.settings.pre_vote):
        # The higher term of this response makes the leader step down, so that this member can rejoin in a new term.
        raft.acknowledge(message.sender, index=0)
    elif message.kind == fields.PRE_VOTE:
        raft.send(Message(messages.PRE_VOTE_RESPONSE, to=message.sender, term=raft.term, reject=True))
    elif message.kind == fields.STORAGE_APPEND_RESPONSE and message.snapshot is not None:
        applied_snapshot(raft, message.snapshot.index)  # unlike entries, a snapshot written in an older term is still valid
    return 0


cdef int start_election(Raft raft) except -1:
    return raft.maybe_campaign(PRE_CANDIDATE if raft.settings.pre_vote else CANDIDATE)


cdef int on_written(Raft raft, Incoming message) except -1:
    # The storage has written entries or a snapshot to disk.
    if message.index:
        raft.log.stable_to(message.index, message.log_term)
    if message.snapshot is not None:
        applied_snapshot(raft, message.snapshot.index)
    return 0


cdef int applied_snapshot(Raft raft, int64_t index) except -1:
    raft.log.stable_snapshot_to(index)
    return applied_to(raft, index, size_bytes=0)


cdef int on_applied(Raft raft, Incoming message) except -1:
    cdef uint64_t size_bytes = total_size(message.entries)
    if message.entries:
        applied_to(raft, index_of(message.entries[len(message.entries) - 1]), size_bytes)
        raft.uncommitted_bytes -= min(raft.uncommitted_bytes, size_bytes)
    return 0


cdef int applied_to(Raft raft, int64_t index, uint64_t size_bytes) except -1:
    # Record that the entries up to ``index`` are applied. If they include a joint configuration, the leader may propose to leave it.
    raft.log.applied_to(max(index, raft.log.applied), size_bytes)
    if raft.auto_leave and raft.log.applied >= raft.pending_conf_index and raft.role == LEADER:
        leave_joint = Entry(term=0, index=0, type=messages.CONF_CHANGE_V2, data=ConfChange(()))
        try:
            step(raft, unpack(Message(messages.PROPOSE, from_=raft.id, entries=(leave_joint,))))
        except RaftError:
            pass  # leadership is being transferred; the next leader proposes it again
    return 0


cdef int on_vote_request(Raft raft, Incoming message) except -1:
    response = messages.VOTE_RESPONSE if message.kind == fields.VOTE else messages.PRE_VOTE_RESPONSE
    if not (raft.may_vote(message.message) and raft.log.is_up_to_date(message.index, message.log_term)):
        raft.send(Message(response, to=message.sender, term=raft.term, reject=True))
        return 0
    raft.send(Message(response, to=message.sender, term=message.term))  # a pre-vote is granted for a future term
    if message.kind == fields.VOTE:
        raft.election_elapsed = 0
        raft.vote = message.sender
    return 0


# -- leader


cdef int step_leader(Raft raft, Incoming message) except -1:
    cdef Progress progress
    if message.kind == fields.PROPOSE:
        return on_proposal(raft, message)
    if message.kind == fields.READ_INDEX:
        raft.request_read(message.message)
        return 0
    progress = raft.progress.get(message.sender)
    if progress is None:
        return 0
    if message.kind == fields.APPEND_RESPONSE:
        progress.recently_active = True
        return on_rejection(raft, message, progress) if message.reject else on_acknowledgement(raft, message, progress)
    if message.kind == fields.HEARTBEAT_RESPONSE:
        return on_heartbeat_response(raft, message, progress)
    if message.kind == fields.SNAPSHOT_STATUS and progress.state == SNAPSHOT:
        return on_snapshot_status(message, progress)
    if message.kind == fields.UNREACHABLE and progress.state == REPLICATE:
        return progress.become_probe()
    if message.kind == fields.TRANSFER_LEADER:
        return transfer_leader(raft, message.sender, progress)
    return 0


cdef int check_quorum(Raft raft) except -1:
    cdef Progress progress
    if not raft.tracker.quorum_active():
        raft.become_follower(raft.term, NONE)
    for _, progress in raft.peers:
        progress.recently_active = False
    return 0


cdef int on_proposal(Raft raft, Incoming message) except -1:
    cdef list entries = []
    assert message.entries, "a proposal without entries"
    if raft.id not in raft.progress or raft.transferee != NONE:  # this leader was removed, or is transferring its leadership
        raise RaftError("proposal_dropped")
    for entry in message.entries:
        if entry_field(entry, ENTRY_TYPE) != NORMAL:
            entry = admit_change(raft, entry, raft.log.last() + 1 + len(entries))
        entries.append(entry)
    if not raft.append_entries(entries):
        raise RaftError("proposal_dropped")
    return raft.broadcast_append()


cdef object admit_change(Raft raft, object entry, int64_t index):
    # Return the membership change, or an empty entry if the change is refused. It is refused while another change is pending.
    # A joint configuration accepts only the request to leave it, and any other configuration refuses that request.
    is_pending = raft.pending_conf_index > raft.log.applied
    leaves_joint = not entry.data.changes
    if (is_pending or raft.tracker.config.joint != leaves_joint) and not raft.settings.disable_conf_change_validation:
        return Entry(term=0, index=0, type=NORMAL, data=None)
    raft.pending_conf_index = index
    return entry


cdef int on_acknowledgement(Raft raft, Incoming message, Progress progress) except -1:
    cdef bint is_peer = message.sender != raft.id
    # A stale acknowledgement still counts if it ends a probe.
    if not (progress.maybe_update(message.index) or (progress.match == message.index and progress.state == PROBE)):
        return 0
    if progress.state == REPLICATE:
        progress.inflights.free_up_to(message.index)
    elif progress.state == PROBE:
        progress.become_replicate()
    elif progress.match + 1 >= raft.log.first():  # the follower no longer needs the snapshot in flight
        progress.become_probe()
        progress.become_replicate()
    if raft.maybe_commit():
        release_pending_reads(raft)
        raft.broadcast_append()
    elif is_peer and progress.can_bump_commit(raft.log.committed):
        raft.maybe_send_append(message.sender, progress, send_if_empty=True)
    while is_peer and raft.maybe_send_append(message.sender, progress, send_if_empty=False):
        pass  # keep sending until flow control stops it or no entries are left
    if message.sender == raft.transferee and progress.match == raft.log.last():
        raft.send(Message(messages.TIMEOUT_NOW, to=message.sender))
    return 0


cdef int on_rejection(Raft raft, Incoming message, Progress progress) except -1:
    # Go back to the last entry that can match, a term at a time (Raft 5.3).
    cdef int64_t hint = message.message.reject_hint
    if message.log_term > 0:
        hint, _ = raft.log.find_conflict_by_term(hint, message.log_term)
    if progress.maybe_decrease_to(message.index, hint):
        if progress.state == REPLICATE:
            progress.become_probe()
        raft.maybe_send_append(message.sender, progress, send_if_empty=True)
    return 0


cdef int release_pending_reads(Raft raft) except -1:
    if raft.pending_reads and raft.committed_in_term():
        waiting, raft.pending_reads = raft.pending_reads, []
        for request in waiting:
            raft.confirm_read(request)
    return 0


cdef int on_heartbeat_response(Raft raft, Incoming message, Progress progress) except -1:
    progress.recently_active = True
    progress.append_paused = False
    if progress.match < raft.log.last() or progress.state == PROBE:
        raft.maybe_send_append(message.sender, progress, send_if_empty=True)
    if message.context is None:
        return 0
    confirmed_by = raft.read_only.acknowledge(message.sender, message.context)
    if confirmed_by and raft.tracker.quorum_of(confirmed_by):
        for read in raft.read_only.advance(message.context):
            raft.answer_read(read.request, read.index)
    return 0


cdef int on_snapshot_status(Incoming message, Progress progress) except -1:
    if message.reject:
        progress.pending_snapshot = 0
    progress.become_probe()
    # Wait for the follower's response if the snapshot has arrived, and else for the next heartbeat.
    progress.append_paused = True
    return 0


cdef int transfer_leader(Raft raft, object target, Progress progress) except -1:
    if progress.learner or target in (raft.transferee, raft.id):
        return 0
    raft.election_elapsed = 0  # the transfer has one election timeout
    raft.transferee = target
    if progress.match == raft.log.last():
        raft.send(Message(messages.TIMEOUT_NOW, to=target))
    else:
        raft.maybe_send_append(target, progress, send_if_empty=True)
    return 0


# -- candidate


cdef int step_candidate(Raft raft, Incoming message) except -1:
    if message.kind == fields.PROPOSE:
        raise RaftError("proposal_dropped")
    if message.kind != (fields.PRE_VOTE_RESPONSE if raft.role == PRE_CANDIDATE else fields.VOTE_RESPONSE):
        return 0
    result = raft.tracker.record_vote(message.sender, not message.reject)
    if result == quorum.LOST:
        raft.become_follower(raft.term, NONE)
    elif result == quorum.WON and raft.role == PRE_CANDIDATE:
        raft.campaign(CANDIDATE)
    elif result == quorum.WON:
        raft.become_leader()
        raft.broadcast_append()
    return 0


# -- follower


cdef int on_leader_message(Raft raft, Incoming message) except -1:
    if raft.role != FOLLOWER:
        raft.become_follower(message.term, message.sender)
    raft.election_elapsed = 0
    raft.lead = message.sender
    if message.kind == fields.APPEND:
        return on_append(raft, message)
    if message.kind == fields.SNAPSHOT:
        assert message.snapshot is not None, "a MsgSnap without its snapshot"
        return raft.acknowledge(message.sender, raft.log.last() if raft.restore(message.snapshot) else raft.log.committed)
    raft.log.commit_to(message.commit)  # the message is a heartbeat
    response = new_message(
        messages.HEARTBEAT_RESPONSE, to=message.sender, sender=raft.id, term=raft.term, log_term=0, index=0, entries=(), commit=0,
        context=message.context,
    )
    raft.messages.append(response)
    return 0


cdef int on_append(Raft raft, Incoming message) except -1:
    if message.index < raft.log.committed:
        return raft.acknowledge(message.sender, raft.log.committed)
    if raft.log.maybe_append(message.index, message.log_term, message.entries, message.commit):
        return raft.acknowledge(message.sender, message.index + len(message.entries))
    hint, term = raft.log.find_conflict_by_term(min(message.index, raft.log.last()), message.log_term)
    raft.send(Message(messages.APPEND_RESPONSE, to=message.sender, index=message.index, reject=True, reject_hint=hint, log_term=term))
    return 0


cdef inline object addressed_to_leader(Raft raft, Incoming message, object sender):
    # Return a copy of a request for forwarding to the leader.
    return new_message(
        message.type, to=raft.lead, sender=sender, term=0, log_term=0, index=0, entries=message.entries, commit=0, context=None
    )


cdef int step_follower(Raft raft, Incoming message) except -1:
    if message.kind == fields.PROPOSE:
        if raft.lead == NONE or raft.settings.disable_proposal_forwarding:
            raise RaftError("proposal_dropped")
        raft.messages.append(addressed_to_leader(raft, message, sender=message.sender or raft.id))
    elif message.kind in (fields.READ_INDEX, fields.TRANSFER_LEADER) and raft.lead != NONE:
        raft.send(addressed_to_leader(raft, message, sender=message.sender))
    elif message.kind == fields.READ_INDEX_RESPONSE and len(message.entries) == 1:
        raft.read_states.append(ReadState(message.index, message.entries[0].data))
    elif message.kind == fields.TIMEOUT_NOW:
        raft.maybe_campaign(messages.CAMPAIGN_TRANSFER)  # the leader has asked for it, so no pre-vote is needed
    elif message.kind == fields.FORGET_LEADER and raft.settings.read_only == messages.SAFE:
        raft.lead = NONE  # ignored with lease-based reads, which rely on followers not voting during the leader's lease
    return 0
