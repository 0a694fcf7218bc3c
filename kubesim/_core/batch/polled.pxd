# Declarations for polled.pyx, the interface through which the array loop runs a batch queue.


cdef class PolledQueue:
    cdef bint is_step_due  # whether the loop must call ``step`` after all other events of this instant

    cpdef int step(self) except -1
    cpdef int on_job_arrival(self, Py_ssize_t job) except -1
    cdef int on_pod_bound(self, Py_ssize_t pod, Py_ssize_t row) except -1
    cpdef int on_pod_end(self, Py_ssize_t pod, int state) except -1
    cpdef int on_job_end(self, Py_ssize_t job) except -1
