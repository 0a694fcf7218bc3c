# Declarations for nominator.pyx, which tracks the node that each preempting Pod is nominated to.
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.pods cimport PodInfo


cdef class Nominator(dict):
    cdef object table              # the scheduler's NodeTable, with one row per node; may be None
    cdef dict row_of               # node name -> row of the node table
    cdef dict by_node              # node name -> uid -> Pod, in the order of the nominations
    cdef readonly ChangeLog log    # the rows that gained or lost a nominated Pod
    cdef readonly list listeners   # called with the Pod and the node name of each added or removed nomination
    cdef readonly int64_t version  # grows with every change

    cpdef int add(self, PodInfo info, node_name) except -1
    cpdef int remove(self, uid) except -1
    cpdef list on(self, node_name)
    cdef Py_ssize_t row_of_pod(self, uid) except -2
    cdef int record_change(self, PodInfo info, node_name) except -1
