cimport cython
from libc.stdint cimport int64_t, uint8_t, uint32_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.reprieve cimport Evictable, Measures, Reprieve
from kubesim._core.scheduler.room cimport Room, Rooms
from kubesim._core.scheduler.scan cimport Step
from kubesim._core.scheduler.verdicts cimport Mask

cdef enum:  # The bits of a row's verdict. The bits before NO_SLOT_BIT say which amounts of the demand are lacking.
    AMOUNTS_MAX = 12
    NO_SLOT_BIT = 12
    NO_GPU_BIT = 13      # set only where the amounts fit
    REASON_BITS = 14     # so many bits give the filters' reasons; the next as many give them again without the Pods of lower priority
    TOO_SMALL_BIT = 28   # the empty node would not do either
    NO_VICTIMS_BIT = 29  # the node has no Pod of lower priority
    CANDIDATE_BIT = 30   # preemption would make room
    CLOSED_BIT = 31      # the node rules reject the row, or it has no node
    VERDICT_BITS = 32


@cython.final
cdef class NodeFits(Step):
    # The request:
    cdef Mask mask
    cdef Demand demand
    cdef int64_t priority, gpu_need
    cdef bint preempts
    # The verdicts:
    cdef int64_t layout                       # of the rooms
    cdef int64_t judged_at                    # the clock of ``Rooms.changes``; -1: no row is judged
    cdef uint32_t[::1] verdict_N
    cdef uint8_t[::1] is_rejected_N
    cdef Py_ssize_t counts[VERDICT_BITS]      # the rows that have each bit
    cdef Py_ssize_t feasible_count
    # The victims on each candidate:
    cdef uint8_t[::1] is_measured_N
    cdef Measures *measures_N                 # NULL until the first search
    cdef int64_t measured_at                  # the clock of ``Evictable.changes``

    cdef bint serves(self, Mask mask, Demand demand, int64_t priority, int64_t gpu_need, bint preempts) noexcept
    cdef void reset(self, Mask mask, Demand demand, int64_t priority, int64_t gpu_need, bint preempts) noexcept
    cdef int refresh(self, Rooms rooms, Room room) except -1
    cdef int allocate(self, Rooms rooms) except -1
    cdef int judge(self, Rooms rooms, Room room, Py_ssize_t row) except -1
    cdef Py_ssize_t resolvable_count(self) noexcept
    cdef Py_ssize_t resolvable_row(self, Py_ssize_t number) noexcept
    cdef Py_ssize_t best_candidate(self, Evictable evictable, Room room, Reprieve reprieve, Py_ssize_t start, Py_ssize_t wanted) except -1
    cdef int forget_measures(self, Evictable evictable) except -1


cdef uint32_t reasons_on(Rooms rooms, Room room, Py_ssize_t row, Demand demand, int64_t gpu_need) except? 0xFFFFFFFF
