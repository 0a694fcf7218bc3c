from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.pods cimport Facts, PodInfo


cdef class Infos:
    cdef object source, template_of
    cdef dict templates
    cdef const int64_t[:, ::1] requests_PR
    cdef const int64_t[::1] job_P, template_J
    cdef const uint8_t[::1] gang_J
    cdef const int64_t[::1] order_R, column_R
    cdef Py_ssize_t last_pod
    cdef Facts last_facts

    cpdef PodInfo info(self, Py_ssize_t pod, uid)
