cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog, RowChanges
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.room cimport Room, Rooms

cdef enum:
    EMPTY = -1       # no slot, and the sequence without any
    RETRY_CLASS = 0  # the class without a mask: its Pods pass the next time that they are screened


@cython.final
cdef class Backlog:
    cdef object screen                      # the ``Screen``, which keeps the classes
    cdef object gpu_plugin                  # the name of GpuDevices
    cdef Rooms rooms
    cdef Rows rows
    cdef ChangeLog node_log
    cdef int64_t nodes_seen                 # names the nodes for which the masks were last refreshed
    cdef readonly RowChanges changes
    cdef readonly set events                # those that wake the Pods
    cdef public bint follows_pods           # whether a mask depends on other Pods
    # The classes:
    cdef readonly list masks_C, counts_C    # the allowed rows as bytes, or None for all Pods to pass; the number of slots
    cdef readonly bytearray plane_C         # the plane of the room that counts
    cdef readonly bytearray is_local_C      # whether ``Screen.narrowed`` must apply more filters to the mask
    cdef readonly dict stale                # not empty while a mask awaits ``Screen.refresh``
    cdef readonly dict shortcuts            # the class by the key of ``admit``, for Pods that differ only in their requests
    # The slots:
    cdef list free
    cdef Py_ssize_t width, slot_count
    cdef int64_t[:, ::1] links_S5
    cdef int64_t[:, :, ::1] amounts_S2W
    # The last request that was found to fit nowhere, and the clock then:
    cdef Facts proved
    cdef int64_t proved_at, proved_copies, proved_gpu_need
    # The state of one search:
    cdef Room room
    cdef int64_t since
    cdef int64_t[::1] changed_K             # the changed rows that have room for the smallest requests
    cdef Py_ssize_t changed_count
    cdef int64_t[::1] largest_W             # the most room on any of them
    cdef bint prunes                        # no Pod passes without fitting
    cdef list searched_masks_C              # ``masks_C``, narrowed by local filters
    cdef int64_t before, after              # the sequences on both sides of the slot that was found

    cpdef int64_t admit(self, PodInfo pod, tuple rejected_by, int64_t copies) except -2
    cpdef int64_t gpu_need(self, PodInfo pod, tuple rejected_by) except -1
    cpdef int64_t new_slot(self, Demand demand, int64_t copies, int64_t gpu_need=*) except -1
    cpdef int assign(self, int64_t slot, Py_ssize_t number) except -1
    cpdef int release(self, int64_t slot) except -1
    cpdef bint wakes(self, event, old, new) except -1
    cpdef int64_t joined(self, int64_t first, int64_t second) noexcept
    cdef int64_t split(self, int64_t sequence, int64_t priority, int64_t since) except -2
    cdef int note_no_room(self, Facts facts, int64_t copies, int64_t gpu_need) except -1
    cdef int follow_shape(self) except -1
    cdef int refresh(self) except -1
    cdef int begin_search(self, int64_t priority, int64_t since, int64_t sequence) except -1
    cdef bint may_fit(self, const int64_t *requests) noexcept
    cdef int64_t search(self, int64_t slot) except -2
    cdef bint passes(self, int64_t slot) except -1
    cdef bint fits_on_changed(self, int64_t slot, bytes mask) except -1
    cdef bint fits_anywhere(self, int64_t slot) except -1
    cdef bint all_copies_fit(self, int64_t slot) except -1
    cdef void summarize(self, int64_t slot) noexcept
