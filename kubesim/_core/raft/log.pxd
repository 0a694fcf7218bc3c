# Declarations for log.pyx, the Raft log. The names follow etcd's raft library: entries are "unstable" until they are durable in storage.
from libc.stdint cimport int64_t, uint64_t


cdef enum:                      # what find_term returns in place of a term
    COMPACTED = -2              # the entry was discarded
    UNAVAILABLE = -3            # the index is beyond the last entry


cdef class MemoryStorage:       # the durable part of the log
    cdef list stored            # stored[0] is a placeholder with the index and term of the last discarded entry
    cdef int64_t offset         # the index of stored[0]
    cdef public object hard_state       # the term, vote and commit index
    cdef public object snapshot_state   # the newest snapshot

    cdef int replace(self, list entries) except -1
    cdef int64_t last(self) except? -1
    cdef int64_t find_term(self, int64_t index) except -1
    cpdef list entries(self, int64_t low, int64_t high, uint64_t size_max=*)


cdef class RaftLog:             # applied <= applying <= committed <= last index
    cdef readonly MemoryStorage storage
    cdef readonly object unstable_snapshot      # received from the leader and not yet durable, or None
    cdef readonly list unstable_entries         # not yet durable
    cdef readonly int64_t unstable_offset       # the index of unstable_entries[0]
    cdef int64_t unstable_in_progress           # entries below this index are being written
    cdef bint unstable_snapshot_in_progress
    cdef readonly int64_t committed
    cdef readonly int64_t applying              # the last index that was handed to the application
    cdef readonly int64_t applied
    cdef uint64_t applying_bytes                # the size of the entries that were handed to the application and are not yet applied
    cdef uint64_t applying_bytes_max
    cdef bint applying_paused                   # ``applying_bytes_max`` is reached, so no more entries are handed out

    cdef int64_t first(self) except? -1
    cdef int64_t last(self) except? -1
    cdef int64_t find_unstable_term(self, int64_t index) except -1
    cdef int64_t find_term(self, int64_t index) except -1
    cpdef int64_t term(self, int64_t index) except -1
    cdef bint match_term(self, int64_t index, int64_t term) except -1
    cpdef list slice(self, int64_t low, int64_t high, uint64_t size_max=*)
    cdef int64_t append(self, list entries) except -1
    cdef bint maybe_append(self, int64_t index, int64_t term, tuple entries, int64_t committed) except -1
    cdef tuple find_conflict_by_term(self, int64_t index, int64_t term)
    cpdef bint is_up_to_date(self, int64_t index, int64_t term) except -1
    cpdef commit_to(self, int64_t index)
    cpdef bint maybe_commit(self, int64_t index, int64_t term) except -1
    cdef int restore(self, object snapshot) except -1
    cdef bint has_unwritten_entries(self) except -1
    cdef tuple next_unstable_entries(self)
    cdef object next_unstable_snapshot(self)
    cdef int accept_unstable(self) except -1
    cpdef stable_to(self, int64_t index, int64_t term)
    cdef int stable_snapshot_to(self, int64_t index) except -1
    cdef int64_t appliable_max(self, bint allow_unstable) noexcept
    cdef bint has_committed_entries(self, bint allow_unstable) noexcept
    cdef tuple next_committed_entries(self, bint allow_unstable)
    cdef void accept_applying(self, int64_t index, uint64_t size_bytes, bint allow_unstable) noexcept
    cdef int applied_to(self, int64_t index, uint64_t size_bytes) except -1
