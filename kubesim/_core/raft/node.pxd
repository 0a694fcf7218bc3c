# Declarations for node.pyx, the interface through which a host drives one Raft member.
from libc.stdint cimport int64_t

from kubesim._core.raft.state cimport Raft


cdef class Node:
    cdef readonly Raft raft
    cdef bint is_async
    cdef list messages_for_advance  # the member's messages to itself, which advance() processes
    # The soft and hard state as of the last Ready.
    cdef object lead            # the leader's ID
    cdef str role
    cdef int64_t term
    cdef object vote
    cdef int64_t commit

    cpdef tick(self)
    cpdef propose_entries(self, tuple entries)
    cpdef step(self, message)
    cdef int step_local(self, object message) except -1
    cpdef bint has_ready(self) except -1
    cpdef ready(self)
    cpdef advance(self)
    cdef bint soft_state_changed(self) except -1
    cdef bint hard_state_changed(self) except -1
    cdef int record_reported_state(self) except -1
    cdef int accept_ready(self, tuple committed) except -1
    cdef int queue_responses(self, object snapshot, tuple committed) except -1
    cdef int queue_storage_messages(self, tuple entries, object hard, object snapshot, tuple committed) except -1
    cpdef tuple write_responses(self, object snapshot)
    cdef object apply_response(self, tuple committed)
