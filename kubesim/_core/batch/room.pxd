cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.jobs cimport Jobs

cdef enum:
    WHOLE = 1000  # thousandths of one GPU

cdef enum:  # whether a unit may start
    NOWHERE, ANYWHERE, WITHIN_LIMITS


cdef struct Need:            # of a unit, as equal Pods
    const int64_t *amounts   # of each Pod, by resource
    const uint8_t *allowed_N # the nodes that its selectors and tolerations allow
    int64_t gpu_milli        # of each Pod: whole GPUs or a share of one; 0 if single GPUs are not tracked
    int64_t count


@cython.final
cdef class Room:
    cdef Jobs jobs
    cdef Py_ssize_t row_count, resource_count, width
    cdef int64_t[:, ::1] size_NC, free_NC
    cdef int64_t[:, ::1] scratch_NC
    cdef readonly object limit_N           # with WITHIN_LIMITS: how many Pods of the unit each node may take
    cdef int64_t[::1] limits               # the same memory
    cdef const int64_t[:, ::1] request_PR
    cdef const int64_t[::1] gpu_milli_P
    cdef const uint8_t[:, ::1] allowed_MN
    cdef const int64_t[::1] mask_J         # the row of ``allowed_MN``
    cdef const int64_t[::1] shape_J        # equal for jobs with equal needs
    cdef int64_t[:, ::1] refused_S2        # by shape: the round in which it was refused, and the shortest estimate then
    cdef int64_t round
    cdef int32_t[::1] row_P                # -1: the Pod has no node
    cdef dict devices                      # by Pod: the GPUs that it uses
    cdef int32_t[::1] placed, place_P      # the Pods that have a node, and the place of each among them
    cdef Py_ssize_t placed_count
    cdef int64_t[::1] vector_C

    cdef Need need(self, Py_ssize_t unit, Py_ssize_t pod) noexcept
    cdef Need least(self, Py_ssize_t unit) noexcept
    cdef Need ample(self, Py_ssize_t unit) noexcept
    cdef int64_t copies(self, const int64_t *level, const Need *need) noexcept
    cdef int64_t count(self, int64_t[:, ::1] level_NC, const Need *need) noexcept
    cdef bint fits_above(self, const Need *need, int64_t priority) except -1
    cdef const int64_t *footprint(self, Py_ssize_t pod) except NULL
    cdef void take(self, int64_t *level, const Need *need, const int64_t *guide, bint is_later) noexcept
    cdef int enter(self, Py_ssize_t pod, Py_ssize_t row, devices) except -1
    cdef int leave(self, Py_ssize_t pod) except -1
    cdef bint was_refused(self, Py_ssize_t job) noexcept
    cdef void refuse(self, Py_ssize_t job, int64_t estimate_ns) noexcept


cdef inline void add(int64_t *level, const int64_t *vector, int64_t sign, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        level[column] += sign * vector[column]
