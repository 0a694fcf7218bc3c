cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.heap cimport Item
from kubesim._core.batch.room cimport Need, Room


cdef struct Track:           # the future of one node
    int64_t *changes         # sorted by time; each is its time, and then what it adds to the node's level
    Py_ssize_t count, capacity
    int64_t first_ns         # the starts of its first and its last reservation; ENDLESS and 0 without one
    int64_t last_ns
    Py_ssize_t cursor        # during a search: the changes before it are in ``level_NC``
    int64_t copies           # during a search: at most how many Pods fit from the present start on
    int64_t checked_ns       # during a search: the start for which ``copies`` is exact


@cython.final
cdef class Timeline:
    cdef Room room
    cdef Track *tracks
    cdef Item *heap
    cdef Py_ssize_t row_count, width
    cdef int64_t now_ns
    cdef int64_t first_ns                 # the start of the earliest reservation, or ENDLESS
    cdef int64_t[::1] end_ns_P            # the expected end of each Pod with a node
    cdef int64_t[:, ::1] level_NC
    cdef int64_t[::1] low_C, step_C, other_C
    cdef int64_t[:, ::1] booked           # a row for each reservation on a node: the node, the start, the end and the amounts
    cdef Py_ssize_t booked_count

    cpdef int resize(self) except -1
    cdef int enter(self, Py_ssize_t pod, int64_t end_ns) except -1
    cdef int leave(self, Py_ssize_t pod) except -1
    cdef int clear(self, int64_t now_ns) except -1
    cdef const int64_t *lowest(self, Py_ssize_t row, int64_t until_ns) noexcept
    cdef int fits_around(self, const Need *least, const Need *most, int64_t length_ns) noexcept
    cdef int64_t earliest(self, const Need *need, int64_t length_ns) noexcept
    cdef int reserve(self, const Need *need, int64_t start_ns, int64_t length_ns) except -1
    cdef int book(self, Py_ssize_t row, const Need *need, int64_t copies, int64_t start_ns, int64_t length_ns) except -1
