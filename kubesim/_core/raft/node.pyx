"""The interface through which an application (the *host*, here an etcd member) drives one Raft member.

The host passes input with ``propose``, ``step`` and ``tick``. It then calls ``ready()`` for a Ready, the batch of resulting work.
To handle a Ready, the host makes its snapshot, entries and hard state durable (with an fsync if ``must_sync``), sends its messages,
applies its committed entries, and calls ``advance()``. With ``async_storage_writes``, writing and applying are themselves messages, to
APPEND_THREAD and APPLY_THREAD, and ``advance()`` is not called.

``new_entry`` and ``new_message`` are fast constructors of ``Entry`` and ``Message``. The leader fills in an entry's term and index.

Upstream: raft/rawnode.go, doc.go.
"""

from libc.stdint cimport int64_t

from kubesim._core.etcd.named_tuples cimport build
from kubesim._core.raft cimport roles
from kubesim._core.raft.fields cimport Incoming, index_of, new_entry, new_message, total_size, unpack
from kubesim._core.raft.log cimport RaftLog
from kubesim._core.raft.state cimport Raft

from kubesim._core.raft import messages
from kubesim._core.raft.messages import Entry, Message, RaftError, SoftState

# Every step uses these, and an imported name would be looked up each time.
cdef object APPEND_THREAD = messages.APPEND_THREAD, APPLY_THREAD = messages.APPLY_THREAD, NONE = messages.NONE
cdef object HardState = messages.HardState, Ready = messages.Ready
cdef str NORMAL = messages.NORMAL, PROPOSE = messages.PROPOSE
cdef str STORAGE_APPEND_RESPONSE = messages.STORAGE_APPEND_RESPONSE, STORAGE_APPLY_RESPONSE = messages.STORAGE_APPLY_RESPONSE
cdef frozenset LOCAL_TYPES = messages.LOCAL_TYPES
cdef frozenset RESPONSE_TYPES = messages.RESPONSE_TYPES


cdef inline bint differs(one, other) except -1:
    return one is not other and one != other


cdef class Node:
    """The interface of one member to its storage and its network."""

    def __init__(self, Raft raft not None):
        self.raft = raft
        self.is_async = raft.settings.async_storage_writes
        self.messages_for_advance = []
        self.record_reported_state()

    # -- input

    cpdef tick(self):
        """Advance the logical clock by one tick."""
        roles.tick(self.raft)

    def campaign(self):
        """Start an election."""
        self.step_local(Message(messages.HUP, from_=self.raft.id))

    def propose(self, data, size_bytes=0):
        """Propose an entry. Raises RaftError("proposal_dropped")."""
        self.propose_entries((new_entry(term=0, index=0, type_=NORMAL, data=data, size_bytes=size_bytes),))

    cpdef propose_entries(self, tuple entries):
        """Propose several entries in one step: all of them, or none. Raises RaftError("proposal_dropped")."""
        self.step_local(
            new_message(PROPOSE, to=NONE, sender=self.raft.id, term=0, log_term=0, index=0, entries=entries, commit=0, context=None)
        )

    def propose_conf_change(self, change, v1=False):
        """Propose a membership change; ``v1`` selects the old entry type, for a single change. Raises RaftError("proposal_dropped")."""
        entry_type = messages.CONF_CHANGE if v1 else messages.CONF_CHANGE_V2
        self.propose_entries((Entry(term=0, index=0, type=entry_type, data=change),))

    def apply_conf_change(self, change):
        """Switch to the configuration of a committed change. The host calls this when it applies the entry."""
        return self.raft.apply_conf_change(change)

    cpdef step(self, message):
        """Process a message from another member. Raises RaftError: local_message, peer_not_found, proposal_dropped."""
        cdef Incoming incoming = unpack(message)
        if incoming.sender not in (APPEND_THREAD, APPLY_THREAD):
            if incoming.type in LOCAL_TYPES:
                raise RaftError("local_message")
            if incoming.type in RESPONSE_TYPES and incoming.sender not in self.raft.progress:
                raise RaftError("peer_not_found")
        roles.step(self.raft, incoming)

    def transfer_leader(self, target):
        """Ask the leader to hand over to ``target``."""
        self.step_local(Message(messages.TRANSFER_LEADER, from_=target))

    def forget_leader(self):
        """Forget the leader, so that this member grants votes at once."""
        self.step_local(Message(messages.FORGET_LEADER))

    def read_index(self, context):
        """Request a linearizable read; a later Ready has the ReadState with this context."""
        entries = (new_entry(term=0, index=0, type_=NORMAL, data=context, size_bytes=0),)
        request = new_message(
            messages.READ_INDEX, to=NONE, sender=self.raft.id, term=0, log_term=0, index=0, entries=entries, commit=0, context=None
        )
        self.step_local(request)

    def report_unreachable(self, member):
        """Report that the last message to ``member`` was lost."""
        self.step_local(Message(messages.UNREACHABLE, from_=member))

    def report_snapshot(self, member, failed):
        """Report whether a snapshot has reached ``member``."""
        self.step_local(Message(messages.SNAPSHOT_STATUS, from_=member, reject=failed))

    cdef int step_local(self, object message) except -1:
        return roles.step(self.raft, unpack(message))

    # -- output

    cpdef bint has_ready(self) except -1:
        """Whether ``ready()`` would return any work."""
        cdef Raft raft = self.raft
        if raft.messages or raft.messages_after_append or raft.read_states:
            return True
        if self.hard_state_changed() or self.soft_state_changed():
            return True
        if raft.log.has_unwritten_entries() or raft.log.next_unstable_snapshot() is not None:
            return True
        return raft.log.has_committed_entries(allow_unstable=not self.is_async)

    cpdef ready(self):
        """Return the pending work as a Ready, and mark it as handed to the host."""
        cdef Raft raft = self.raft
        cdef tuple entries = raft.log.next_unstable_entries()
        cdef tuple committed = raft.log.next_committed_entries(allow_unstable=not self.is_async)
        snapshot = raft.log.next_unstable_snapshot()
        soft = SoftState(raft.lead, raft.role) if self.soft_state_changed() else None
        hard = build(HardState, (raft.term, raft.vote, raft.log.committed)) if self.hard_state_changed() else None
        must_sync = len(entries) > 0 or self.term != raft.term or differs(self.vote, raft.vote)
        if self.is_async:
            self.queue_storage_messages(entries, hard, snapshot, committed)
        else:
            self.queue_responses(snapshot, committed)
        ready = build(Ready, (soft, hard, entries, snapshot, committed, tuple(raft.messages), tuple(raft.read_states), must_sync))
        self.accept_ready(committed)
        return ready

    cpdef advance(self):
        """Report that the last Ready is handled."""
        local_messages, self.messages_for_advance = self.messages_for_advance, []
        for message in local_messages:
            self.step_local(message)

    cdef bint soft_state_changed(self) except -1:
        return differs(self.role, self.raft.role) or differs(self.lead, self.raft.lead)

    cdef bint hard_state_changed(self) except -1:
        return self.commit != self.raft.log.committed or self.term != self.raft.term or differs(self.vote, self.raft.vote)

    cdef int record_reported_state(self) except -1:
        self.lead = self.raft.lead
        self.role = self.raft.role
        self.term = self.raft.term
        self.vote = self.raft.vote
        self.commit = self.raft.log.committed
        return 0

    cdef int accept_ready(self, tuple committed) except -1:
        cdef Raft raft = self.raft
        self.record_reported_state()
        if raft.messages:
            raft.messages = []
        if raft.messages_after_append:
            raft.messages_after_append = []
        if raft.read_states:
            raft.read_states = []
        raft.log.accept_unstable()
        if committed:
            raft.log.accept_applying(index_of(committed[len(committed) - 1]), total_size(committed), allow_unstable=not self.is_async)
        return 0

    cdef int queue_responses(self, object snapshot, tuple committed) except -1:
        # With synchronous writes, route the responses that may be sent only once the log is durable. Those to other members go into the
        # Ready, and those to this member wait for advance().
        assert not self.messages_for_advance, "ready() before advance()"
        for message in self.raft.messages_after_append:
            if message.to == self.raft.id:
                self.messages_for_advance.append(message)
            else:
                self.raft.messages.append(message)
        self.messages_for_advance.extend(self.write_responses(snapshot))
        if committed:
            self.messages_for_advance.append(self.apply_response(committed))
        return 0

    cdef int queue_storage_messages(self, tuple entries, object hard, object snapshot, tuple committed) except -1:
        # With asynchronous writes: the storage threads send the responses when they are done.
        cdef Raft raft = self.raft
        if entries or hard is not None or snapshot is not None or raft.messages_after_append:
            responses = tuple(raft.messages_after_append) + self.write_responses(snapshot)
            write = Message(messages.STORAGE_APPEND, APPEND_THREAD, raft.id, entries=entries, snapshot=snapshot, responses=responses)
            if hard is not None:
                write = write._replace(term=hard.term, vote=hard.vote, commit=hard.commit)
            raft.messages.append(write)
        if committed:
            responses = (self.apply_response(committed),)
            raft.messages.append(Message(messages.STORAGE_APPLY, APPLY_THREAD, raft.id, entries=committed, responses=responses))
        return 0

    cpdef tuple write_responses(self, object snapshot):
        """Return the message that reports the unstable (not yet durable) log as written, in a tuple that is empty if nothing is unstable.

        The message carries the current term, because in a later term a new leader may have replaced the entries that it reports.
        """
        cdef RaftLog log = self.raft.log
        cdef int64_t index = 0, log_term = 0
        if log.unstable_entries:
            index = log.last()
            log_term = log.term(index)
        elif snapshot is None:
            return ()
        response = new_message(
            STORAGE_APPEND_RESPONSE, to=self.raft.id, sender=APPEND_THREAD, term=self.raft.term, log_term=log_term, index=index, entries=(),
            commit=0, context=None,
        )
        return (response if snapshot is None else response._replace(snapshot=snapshot),)

    cdef object apply_response(self, tuple committed):
        return new_message(
            STORAGE_APPLY_RESPONSE, to=self.raft.id, sender=APPLY_THREAD, term=0, log_term=0, index=0, entries=committed, commit=0,
            context=None,
        )
