# Declarations for owner_queues.pyx, which lists the waiting jobs of each owner. Array suffixes: J jobs, O owners, K ranks.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.bit_set cimport BitSet

cpdef enum:  # whether another owner's share equals that of an owner whose share rises past it
    TIED_BEFORE
    TIED_NEVER
    TIED_AFTER


@cython.final
cdef class OwnerQueues:
    cdef const int64_t[::1] owner_J
    cdef const int64_t[::1] ranks              # those of all jobs, sorted by owner and then by rank. An index into this is a *slot*
    cdef const int64_t[::1] slot_J
    cdef const int64_t[::1] first_slot_O       # with one more entry, for the end of the last owner's slots
    cdef const int64_t[::1] level_start_K, level_end_K  # the range of the ranks with the same priority
    cdef BitSet members                        # by slot
    cdef int32_t[::1] member_count_O
    cdef int32_t[::1] waiting, position_O      # the owners with a member, in no order, and the index of each in that array
    cdef Py_ssize_t waiting_count

    cpdef void add(self, Py_ssize_t job) noexcept
    cpdef void remove(self, Py_ssize_t job) noexcept
    cpdef bint swaps_jobs(self, Py_ssize_t owner, Py_ssize_t other, int tie) noexcept
