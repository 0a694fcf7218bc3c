# Fast, typed access for compiled code to Raft's Message and Entry, which are named tuples defined in messages.py.
from cpython.tuple cimport PyTuple_Check, PyTuple_GET_ITEM, PyTuple_GET_SIZE
from libc.stdint cimport int64_t, uint64_t


cdef enum Kind:                 # Message.type; the names follow the MessageType of etcd's raft library
    UNKNOWN
    HUP                         # a local request to start an election
    PROPOSE
    APPEND
    APPEND_RESPONSE
    VOTE
    VOTE_RESPONSE
    SNAPSHOT
    HEARTBEAT
    HEARTBEAT_RESPONSE
    UNREACHABLE
    SNAPSHOT_STATUS
    TRANSFER_LEADER
    TIMEOUT_NOW
    READ_INDEX
    READ_INDEX_RESPONSE
    PRE_VOTE
    PRE_VOTE_RESPONSE
    STORAGE_APPEND_RESPONSE
    STORAGE_APPLY_RESPONSE
    FORGET_LEADER


cdef enum:                      # positions in an Entry
    ENTRY_TERM
    ENTRY_INDEX
    ENTRY_TYPE
    ENTRY_DATA
    ENTRY_SIZE
    ENTRY_FIELD_COUNT


cdef class Incoming:            # a Message with its fields unpacked
    cdef object message
    cdef Kind kind
    cdef str type
    cdef object sender          # IDs stay Python integers: they have 64 bits, and local senders are negative
    cdef int64_t term
    cdef int64_t log_term
    cdef int64_t index
    cdef tuple entries
    cdef int64_t commit
    cdef object snapshot
    cdef bint reject
    cdef object context


cdef Incoming unpack(object message)
cdef object new_message(str type_, object to, object sender, int64_t term, int64_t log_term, int64_t index, tuple entries, int64_t commit,
                        object context)
cdef object new_entry(int64_t term, int64_t index, object type_, object data, object size_bytes)
cdef uint64_t total_size(object entries) except? 0


cdef inline object entry_field(object entry, Py_ssize_t position):
    # Entries may come from a peer, so check their type and length before the unchecked access.
    if not PyTuple_Check(entry) or PyTuple_GET_SIZE(entry) != ENTRY_FIELD_COUNT:
        raise TypeError(f"expected an Entry, got {entry!r}")
    return <object>PyTuple_GET_ITEM(entry, position)


cdef inline int64_t term_of(object entry) except? -1:
    return entry_field(entry, ENTRY_TERM)


cdef inline int64_t index_of(object entry) except? -1:
    return entry_field(entry, ENTRY_INDEX)
