cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.scheduler.changes cimport ChangeLog, RowChanges
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.residents cimport Residents

cdef enum:  # the planes of a room
    FREE_PLANE, PREEMPTED_PLANE, PLANES

cdef enum:  # the last columns of a plane, counted from its end
    SLOTS_FROM_END = 1  # how many more Pods fit
    GPU_FROM_END = 2    # the largest need of GPUs that may fit
    EXTRA_COLUMNS = 2


@cython.final
cdef class Room:
    cdef readonly int64_t priority
    cdef Py_ssize_t width
    cdef bint has_lower              # whether any node has a Pod of lower priority
    cdef int64_t[:, :, ::1] room_N2W
    cdef int32_t[::1] lower_count_N  # Pods of lower priority
    cdef int64_t[::1] computed_at_N  # the clock of ``Rooms.changes``


@cython.final
cdef class Rooms:
    cdef readonly object table
    cdef readonly Nominator nominator
    cdef public GpuColumns gpus  # None unless a profile filters by shared GPUs
    cdef Rows rows
    cdef Residents residents
    cdef list pods, names        # of the table, by row
    cdef RowChanges changes
    cdef dict by_priority
    cdef Py_ssize_t width, capacity
    cdef int64_t layout          # grows whenever ``width`` or ``capacity`` changes
    cdef object asking           # the uid of the Pod that reads the rooms, if it is nominated: its own nomination takes no room
    cdef Py_ssize_t asking_row

    cdef Room at(self, int64_t priority, uid)
    cdef int set_asking(self, uid) except -1
    cdef int compute(self, Room room, Py_ssize_t row) except -1
    cdef list nominated_on(self, Py_ssize_t row, int64_t priority)
    cdef list kept_on(self, Py_ssize_t row, int64_t priority)

    cdef inline int update(self, Room room, Py_ssize_t row) except -1:
        """Make one row of a room from ``at`` current."""
        return 0 if room.computed_at_N[row] >= self.changes.changed_at[row] else self.compute(room, row)


cdef inline void add_demand(int64_t *amounts_W, Py_ssize_t width, Demand demand, int sign) noexcept:
    """Add a Pod's requests, and its Pod slot, to a plane."""
    cdef Py_ssize_t index
    amounts_W[width - SLOTS_FROM_END] += sign
    for index in range(demand.size):
        amounts_W[demand.columns[index]] += sign * demand.amounts[index]
