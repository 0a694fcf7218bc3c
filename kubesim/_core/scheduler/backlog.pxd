from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.room cimport ChangeLog, Room, RowChanges

cdef enum:
    EMPTY = -1  # no slot, and the sequence without any


cdef class Backlog:
    cdef object table, nominator
    cdef Rows rows
    cdef ChangeLog node_log
    cdef readonly RowChanges changes
    cdef readonly list masks_C, counts_C
    cdef readonly bytearray plane_C, is_local_C
    cdef readonly dict stale, shortcuts
    cdef readonly set events
    cdef public bint follows_pods
    cdef dict rooms
    cdef list free
    cdef int64_t nodes_seen
    cdef Py_ssize_t width, slot_count
    cdef int64_t[:, ::1] links_S5
    cdef int64_t[:, :, ::1] amounts_S2W
    # The last Pod that ``admit`` found no node for, and when.
    cdef Facts proved
    cdef int64_t proved_at, proved_copies
    # The state of one search.
    cdef Room room
    cdef int64_t since
    cdef Py_ssize_t changed_count
    cdef bint prunes
    cdef int64_t[::1] changed_K, largest_W
    cdef list searched_masks_C
    cdef int64_t before, after

    cpdef int64_t admit(self, PodInfo pod, tuple rejected_by, int64_t copies) except -2
    cpdef int64_t new_slot(self, Demand demand, int64_t copies) except -1
    cpdef int assign(self, int64_t slot, Py_ssize_t number) except -1
    cpdef int release(self, int64_t slot) except -1
    cpdef bint wakes(self, event, old, new) except -1
    cpdef int64_t joined(self, int64_t first, int64_t second) noexcept
    cpdef tuple cut(self, int64_t sequence, int64_t priority, int64_t since)
    cdef int follow_shape(self) except -1
    cdef int refresh(self) except -1
    cdef int begin_search(self, int64_t priority, int64_t since, int64_t sequence) except -1
    cdef bint may_fit(self, const int64_t *requests) noexcept
    cdef int64_t search(self, int64_t slot) except -2
    cdef bint passes(self, int64_t slot) except -1
    cdef int64_t copies_on(self, int64_t slot, bytes mask, int plane, bint everywhere) except -1
    cdef void summarize(self, int64_t slot) noexcept
