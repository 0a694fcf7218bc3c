# Declarations for stranded.pyx, which explains the suffixes.
cimport cython
from libc.stdint cimport int32_t, int64_t


@cython.final
cdef class PodShapes:
    cdef Py_ssize_t resource_count, group_count
    cdef Py_ssize_t gpu                 # the index of the GPUs among the resources, or -1
    cdef int64_t whole                  # the amount of one GPU
    cdef int64_t[::1] cpus, memories    # the distinct requests, sorted
    cdef int64_t[:, ::1] request_KR     # for cpu and memory, only whether there is a request
    cdef int32_t[:, :, ::1] fitting_CMK  # how many of a group's Pods request at most the first C cpus and the first M memories
    cdef int64_t[::1] free_R, available_R  # scratch space
    cdef double[::1] usable_R

    cdef void count_on_empty(self, const int64_t *size_R, double *pods_R) noexcept
    cdef void find_stranded(self, const int64_t *size_R, const double *pods_R, const int64_t *used_R, const int64_t *shared_G,
                            Py_ssize_t gpu_count, int64_t *stranded_R) noexcept
