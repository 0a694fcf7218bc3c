"""Fast access for the compiled Raft code to ``Message`` and ``Entry``, the named tuples that ``messages.py`` defines.

The functions here read and build them by position, which avoids the Python-level constructors and attribute lookups.
"""

cimport cython

from kubesim._core.etcd.named_tuples cimport build

from kubesim._core.raft import messages

cdef object Message = messages.Message
cdef object Entry = messages.Entry

# Maps each message type, a string, to the C enum of the same name in fields.pxd.
cdef dict KINDS = {
    messages.HUP: HUP,
    messages.PROPOSE: PROPOSE,
    messages.APPEND: APPEND,
    messages.APPEND_RESPONSE: APPEND_RESPONSE,
    messages.VOTE: VOTE,
    messages.VOTE_RESPONSE: VOTE_RESPONSE,
    messages.SNAPSHOT: SNAPSHOT,
    messages.HEARTBEAT: HEARTBEAT,
    messages.HEARTBEAT_RESPONSE: HEARTBEAT_RESPONSE,
    messages.UNREACHABLE: UNREACHABLE,
    messages.SNAPSHOT_STATUS: SNAPSHOT_STATUS,
    messages.TRANSFER_LEADER: TRANSFER_LEADER,
    messages.TIMEOUT_NOW: TIMEOUT_NOW,
    messages.READ_INDEX: READ_INDEX,
    messages.READ_INDEX_RESPONSE: READ_INDEX_RESPONSE,
    messages.PRE_VOTE: PRE_VOTE,
    messages.PRE_VOTE_RESPONSE: PRE_VOTE_RESPONSE,
    messages.STORAGE_APPEND_RESPONSE: STORAGE_APPEND_RESPONSE,
    messages.STORAGE_APPLY_RESPONSE: STORAGE_APPLY_RESPONSE,
    messages.FORGET_LEADER: FORGET_LEADER,
}


@cython.final
@cython.no_gc
@cython.freelist(4)
cdef class Incoming:
    """A ``Message`` unpacked into typed fields. It exists only while the message is being handled."""


cdef Incoming unpack(object message):
    cdef Incoming incoming = Incoming.__new__(Incoming)
    if type(message) is not Message:
        raise TypeError(f"expected a Message, got {message!r}")
    incoming.message = message
    # The skipped fields are to, vote, reject_hint and responses.
    (incoming.type, _, incoming.sender, incoming.term, incoming.log_term, incoming.index, incoming.entries, incoming.commit,
     _, incoming.snapshot, incoming.reject, _, incoming.context, _) = <tuple>message
    if incoming.entries is None:
        raise TypeError(f"expected a tuple of entries in {message!r}")
    incoming.kind = KINDS.get(incoming.type, UNKNOWN)
    return incoming


cdef object new_message(str type_, object to, object sender, int64_t term, int64_t log_term, int64_t index, tuple entries, int64_t commit,
                        object context):
    # The literals are the defaults vote=0, snapshot=None, reject=False, reject_hint=0 and responses=().
    return build(Message, (type_, to, sender, term, log_term, index, entries, commit, 0, None, False, 0, context, ()))


cdef object new_entry(int64_t term, int64_t index, object type_, object data, object size_bytes):
    return build(Entry, (term, index, type_, data, size_bytes))


cdef uint64_t total_size(object entries) except? 0:
    cdef uint64_t total = 0
    for entry in entries:
        total += <uint64_t>entry_field(entry, ENTRY_SIZE)
    return total
