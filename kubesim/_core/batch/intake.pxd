# Declarations for intake.pyx, which fills the arrays that a batch queue derives from the jobs of a trace.
from libc.stdint cimport int64_t


cdef struct JobRange:  # consecutive jobs, and their Pods. The ends are excluded
    Py_ssize_t first_job, end_job
    Py_ssize_t first_pod, end_pod


cdef class Derivation:
    cdef int fill(self, JobRange jobs) except -1


cdef class JobIntake:
    cdef JobRange all_jobs
    cdef list derivations  # None unless the run is open, like the two arrays
    cdef const int64_t[::1] first_pod_J, size_J

    cpdef int follow(self, Derivation derivation) except -1
