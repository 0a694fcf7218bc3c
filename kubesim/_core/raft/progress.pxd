# A Raft leader's view of one follower, as in etcd's raft/tracker: how far its log matches, and which appends are in flight.
from libc.stdint cimport int64_t, uint64_t


cdef class Inflights:
    cdef list appends           # (last index, bytes) of each unacknowledged append, oldest first
    cdef Py_ssize_t count_max
    cdef uint64_t bytes_max     # 0: no limit
    cdef uint64_t total_bytes

    cdef int add(self, int64_t last_index, uint64_t size_bytes) except -1
    cdef int free_up_to(self, int64_t index) except -1
    cpdef bint full(self) except -1


cdef class Progress:
    cdef readonly int64_t match             # the largest index known to be on the follower
    cdef readonly int64_t next              # the next index to send; 0 <= match < next
    cdef readonly int64_t sent_commit       # the largest commit index sent
    cdef readonly int64_t pending_snapshot  # the index of the snapshot in flight
    cdef readonly str state                 # PROBE, REPLICATE or SNAPSHOT
    cdef readonly Inflights inflights
    cdef readonly bint append_paused        # flow control: no append is sent until the follower responds
    cdef public bint learner
    cdef public bint recently_active        # it has responded since the last quorum check

    cdef int reset_state(self, str state) except -1
    cdef int become_probe(self) except -1
    cdef int become_replicate(self) except -1
    cdef int become_snapshot(self, int64_t index) except -1
    cdef int sent_entries(self, Py_ssize_t entry_count, uint64_t size_bytes) except -1
    cdef bint can_bump_commit(self, int64_t index) noexcept
    cdef bint maybe_update(self, int64_t index) noexcept
    cdef bint maybe_decrease_to(self, int64_t rejected, int64_t match_hint) noexcept
    cpdef bint paused(self) except -1


cpdef int64_t majority_match(list voters) except -1
