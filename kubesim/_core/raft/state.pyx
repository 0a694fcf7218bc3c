"""The state of one Raft member, its transitions between roles, and the messages that it queues.

``roles.pyx`` calls these methods in reaction to ticks and messages, and ``node.pyx`` collects the queued messages. The names follow
raft.go of etcd's Raft library: ``lead`` is the leader's ID, a ``Progress`` is the leader's view of one follower's log, and the ``tracker``
holds the membership configuration, each member's ``Progress`` and the votes of an election.
"""

from kubesim._core.raft.fields cimport ENTRY_DATA, ENTRY_SIZE, ENTRY_TYPE, entry_field, new_entry, new_message, total_size
from kubesim._core.raft.progress cimport majority_match

from kubesim._core.raft import membership, messages
from kubesim._core.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    CANDIDATE,
    FOLLOWER,
    HEARTBEAT,
    LEADER,
    NONE,
    NORMAL,
    PRE_CANDIDATE,
    Entry,
    HardState,
    Message,
    ReadState,
)
from kubesim._core.raft.progress import REPLICATE
from kubesim._core.raft.reads import ReadOnly


cdef class Raft:
    """One member. ``random.below(n)`` draws its election timeouts; ``applied`` is the index that its application has reached."""

    def __init__(self, settings, RaftLog log not None, random, int64_t applied=0):
        self.settings = settings
        self.id = settings.id
        self.election_ticks = settings.election_ticks
        self.heartbeat_ticks = settings.heartbeat_ticks
        self.message_bytes_max = settings.message_bytes_max
        self.uncommitted_bytes_max = settings.uncommitted_bytes_max
        self.random = random
        self.log = log
        self.vote = self.lead = self.transferee = NONE
        self.role = FOLLOWER
        self.messages = []  # may be sent at once
        self.messages_after_append = []  # acknowledgements and votes, which may be sent only once the log and the hard state are durable
        self.read_states = []  # confirmed linearizable reads, for the application
        self.pending_reads = []  # reads that wait for the leader's first commit in its term
        self.tracker = membership.Tracker(settings.inflight_max, settings.inflight_bytes_max)
        config, progress = membership.restore(self.tracker, log.last(), log.storage.snapshot_state.conf_state)
        self.switch_config(config, progress)
        stored = log.storage.hard_state
        if stored != HardState():
            assert log.committed <= stored.commit <= log.last(), f"commit {stored.commit} is outside of the log"
            self.term, self.vote, log.committed = stored
        if applied > 0:
            log.applied_to(applied, size_bytes=0)
        self.become_follower(self.term, NONE)

    # -- sending

    cpdef send(self, object message):
        """Queue a message, after filling in its sender and its term."""
        if message.type in messages.VOTE_TYPES:
            assert message.term, f"a {message.type} without the term of its campaign"
        else:
            assert not message.term, f"a {message.type} with a term of its own"
        # Proposals and reads carry no term: they are forwarded to the leader, which treats them like its own local requests.
        has_term = message.type not in (messages.PROPOSE, messages.READ_INDEX)
        message = message.with_sender(message.from_ or self.id, message.term or (self.term if has_term else 0))
        if message.type in messages.AFTER_APPEND_TYPES:
            self.messages_after_append.append(message)
        else:
            assert message.to != self.id, f"a {message.type} to itself"
            self.messages.append(message)

    cdef int acknowledge(self, object member, int64_t index) except -1:
        # Queue a successful append response, which is sent once the log is durable.
        response = new_message(
            APPEND_RESPONSE, to=member, sender=self.id, term=self.term, log_term=0, index=index, entries=(), commit=0, context=None
        )
        self.messages_after_append.append(response)
        return 0

    cdef bint maybe_send_append(self, object member, Progress progress, bint send_if_empty) except -1:
        # Send an append, or a snapshot if the entries are compacted, unless flow control forbids it. Returns whether one was sent.
        cdef int64_t last = self.log.last()
        cdef int64_t previous = progress.next - 1
        cdef int64_t previous_term
        cdef tuple entries = ()
        if progress.paused() or (progress.next > last and not send_if_empty):
            return False
        previous_term = self.log.find_term(previous)
        if previous_term < 0:  # compacted
            return self.maybe_send_snapshot(member, progress)
        if progress.next <= last and not (progress.state == REPLICATE and progress.inflights.full()):
            entries = tuple(self.log.slice(progress.next, last + 1, self.message_bytes_max))
        if not entries and not send_if_empty:
            return False
        request = new_message(
            APPEND, to=member, sender=self.id, term=self.term, log_term=previous_term, index=previous, entries=entries,
            commit=self.log.committed, context=None,
        )
        self.messages.append(request)
        progress.sent_entries(len(entries), total_size(entries))
        progress.sent_commit = self.log.committed
        return True

    cdef bint maybe_send_snapshot(self, object member, Progress progress) except -1:
        if not progress.recently_active:
            return False
        snapshot = self.log.unstable_snapshot or self.log.storage.snapshot()
        assert snapshot.index, "a snapshot is needed, but none exists"
        progress.become_snapshot(snapshot.index)
        self.send(Message(messages.SNAPSHOT, to=member, snapshot=snapshot))
        return True

    cdef int broadcast_append(self) except -1:
        for member, progress in self.peers:
            self.maybe_send_append(member, progress, send_if_empty=True)
        return 0

    cpdef broadcast_heartbeat(self, object context=None):
        """Send a heartbeat to every other member. ``context`` identifies the read that the responses confirm; by default, the newest."""
        cdef Progress progress
        if context is None:
            context = self.read_only.last_context()
        for member, progress in self.peers:
            # A heartbeat names no log position, so it may commit only what the follower is known to have.
            progress.sent_commit = min(progress.match, self.log.committed)
            heartbeat = new_message(
                HEARTBEAT, to=member, sender=self.id, term=self.term, log_term=0, index=0, entries=(), commit=progress.sent_commit,
                context=context,
            )
            self.messages.append(heartbeat)

    # -- the log

    cdef bint append_entries(self, list entries) except -1:
        # Append proposals as the leader. Return False, and append nothing, if too many bytes would be uncommitted.
        cdef uint64_t size_bytes = total_size(entries)
        cdef int64_t index = self.log.last()
        cdef list numbered_entries = []
        if self.uncommitted_bytes and size_bytes and self.uncommitted_bytes + size_bytes > self.uncommitted_bytes_max:
            return False
        self.uncommitted_bytes += size_bytes
        for entry in entries:
            index += 1
            type_, data, size = entry_field(entry, ENTRY_TYPE), entry_field(entry, ENTRY_DATA), entry_field(entry, ENTRY_SIZE)
            numbered_entries.append(new_entry(self.term, index, type_, data, size))
        self.acknowledge(self.id, self.log.append(numbered_entries))  # the leader's own copy counts once it is durable
        return True

    cdef bint maybe_commit(self) except -1:
        # ``incoming`` are the voters. During a joint configuration, ``outgoing`` are the former voters, and both need a majority.
        return self.log.maybe_commit(min(majority_match(self.incoming), majority_match(self.outgoing)), self.term)

    cpdef bint committed_in_term(self) except -1:
        """Whether an entry of this term is committed. Until then a leader does not know the commit index."""
        return self.log.match_term(self.log.committed, self.term)

    # -- linearizable reads, at the leader

    cpdef request_read(self, object request):
        """Handle a MsgReadIndex. It waits until the leader has committed an entry of its term."""
        # Upstream skips this wait in a single-member cluster. That is unsafe: a power failure may keep an entry but lose the commit index.
        if self.committed_in_term():
            self.confirm_read(request)
        else:
            self.pending_reads.append(request)

    cpdef confirm_read(self, object request):
        """Answer a read with the present commit index, once a quorum has confirmed that this member leads."""
        is_only_voter = self.tracker.is_singleton() and self.id in self.tracker.config.incoming  # a removed leader leads until it stops
        if is_only_voter or self.settings.read_only != messages.SAFE:  # only SAFE reads need a round of heartbeats
            self.answer_read(request, self.log.committed)
            return
        context = request.entries[0].data
        self.read_only.add(self.log.committed, request)
        self.read_only.acknowledge(self.id, context)
        self.broadcast_heartbeat(context)

    cpdef answer_read(self, object request, int64_t index):
        """Deliver the index of a confirmed read to the local application, or to the follower that forwarded the read."""
        if request.from_ in (NONE, self.id):
            self.read_states.append(ReadState(index, request.entries[0].data))
        else:
            self.send(Message(messages.READ_INDEX_RESPONSE, to=request.from_, index=index, entries=request.entries))

    # -- transitions

    cdef int reset(self, int64_t term) except -1:
        cdef int64_t last = self.log.last()
        if self.term != term:
            self.term = term
            self.vote = NONE
        self.lead = self.transferee = NONE
        self.election_elapsed = self.heartbeat_elapsed = 0
        self.randomized_election_ticks = self.election_ticks + self.random.below(self.election_ticks)
        self.pending_conf_index = 0
        self.uncommitted_bytes = 0
        self.read_only = ReadOnly()  # the reads that wait for a quorum of heartbeat responses
        self.tracker.votes.clear()
        for member, old in self.tracker.members():
            # Only this member's own log is known to match.
            self.tracker.progress[member] = self.tracker.new_progress(
                match=last if member == self.id else 0, next_=last + 1, learner=old.learner
            )
        return self.copy_from_tracker()

    cdef int become_follower(self, int64_t term, object lead) except -1:
        self.reset(term)
        self.lead = lead
        self.role = FOLLOWER
        return 0

    cdef int become_leader(self) except -1:
        cdef Progress own_progress
        assert self.role != FOLLOWER, "a follower does not become leader"
        self.reset(self.term)
        self.lead = self.id
        self.role = LEADER
        own_progress = self.progress[self.id]
        own_progress.become_replicate()
        own_progress.recently_active = True
        self.pending_conf_index = self.log.last()  # an uncommitted entry may be a membership change
        self.append_entries([Entry(term=0, index=0, type=NORMAL, data=None)])  # committing this empty entry commits those of older terms
        return 0

    cdef int campaign(self, str kind) except -1:
        # Request votes from all voters. ``kind`` is PRE_CANDIDATE, CANDIDATE or CAMPAIGN_TRANSFER.
        # This member's vote for itself is sent as a response, so that it counts only once it is durable.
        assert self.role != LEADER, "a leader does not campaign"
        if kind == PRE_CANDIDATE:  # asks whether it could win, without starting a term
            self.tracker.votes.clear()
            self.lead = NONE
            self.role = PRE_CANDIDATE
            request_type, response_type, term = messages.PRE_VOTE, messages.PRE_VOTE_RESPONSE, self.term + 1
        else:
            self.reset(self.term + 1)
            self.vote = self.id
            self.role = CANDIDATE
            request_type, response_type, term = messages.VOTE, messages.VOTE_RESPONSE, self.term
        context = kind if kind == messages.CAMPAIGN_TRANSFER else None
        for member in self.tracker.config.voter_ids():
            if member == self.id:
                self.send(Message(response_type, to=member, term=term))
            else:
                self.send(Message(request_type, to=member, term=term, index=self.log.last(), log_term=self.log.last_term, context=context))
        return 0

    cdef int maybe_campaign(self, str kind) except -1:
        if self.role != LEADER and self.promotable() and not self.has_unapplied_change():
            self.campaign(kind)
        return 0

    cpdef bint may_vote(self, object request) except -1:
        """Whether this member can grant the vote or pre-vote ``request`` without voting twice in one term."""
        if self.vote == request.from_ or (self.vote == NONE and self.lead == NONE):
            return True
        return request.type == messages.PRE_VOTE and request.term > self.term

    cpdef bint promotable(self) except -1:
        """Whether this member may become leader: it is a voter, and has no snapshot to apply."""
        cdef Progress own_progress = self.progress.get(self.id)
        return own_progress is not None and not own_progress.learner and self.log.unstable_snapshot is None

    def has_unapplied_change(self):
        """Whether a membership change is committed but not applied, so that the configuration is out of date. Raises Compacted."""
        if self.log.applied >= self.log.committed:
            return False
        return any(entry.type != NORMAL for entry in self.log.slice(self.log.applied + 1, self.log.committed + 1))

    # -- snapshots and membership

    cdef bint restore(self, object snapshot) except -1:
        # Replace the log by a snapshot. Return False if the snapshot is old, does not list this member, or the log has its entries.
        if snapshot.index <= self.log.committed:
            return False
        assert self.role == FOLLOWER, f"a {self.role} restores no snapshot"
        state = snapshot.conf_state
        if self.id not in state.voters + state.learners + state.voters_outgoing:
            return False
        if self.log.match_term(snapshot.index, snapshot.term):
            self.log.commit_to(snapshot.index)
            return False
        self.log.restore(snapshot)
        self.tracker = self.tracker.empty()
        config, progress = membership.restore(self.tracker, self.log.last(), state)
        self.switch_config(config, progress)
        return True

    def apply_conf_change(self, change):
        """Switch to the configuration after ``change``, and return its ConfState. Raises ValueError for an invalid change."""
        config, progress = membership.apply_change(self.tracker, self.log.last(), change)
        return self.switch_config(config, progress)

    cdef object switch_config(self, object config, dict progress):
        cdef Progress own_progress = progress.get(self.id)
        self.tracker.config = config
        self.tracker.progress = progress
        self.copy_from_tracker()
        self.learner = own_progress is not None and own_progress.learner
        if self.role != LEADER:
            return config.conf_state()
        if own_progress is None or own_progress.learner:
            if self.settings.step_down_on_removal:
                self.become_follower(self.term, NONE)
        elif config.incoming:
            if self.maybe_commit():  # the new configuration may need fewer acknowledgements
                self.broadcast_append()
            else:
                for member, peer in self.peers:
                    self.maybe_send_append(member, peer, send_if_empty=False)
            if self.transferee not in config.incoming | config.outgoing:
                self.transferee = NONE
        return config.conf_state()

    cdef int copy_from_tracker(self) except -1:
        config = self.tracker.config
        self.progress = self.tracker.progress
        self.peers = [(member, progress) for member, progress in self.tracker.members() if member != self.id]
        self.incoming = [self.progress[member] for member in sorted(config.incoming)]
        self.outgoing = [self.progress[member] for member in sorted(config.outgoing)]
        self.auto_leave = config.auto_leave
        return 0
