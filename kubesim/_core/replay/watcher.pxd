from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.replay.infos cimport Infos
from kubesim._core.scheduler.batches cimport Batches
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.residents cimport Residents
from kubesim._core.scheduler.room cimport ChangeLog


cdef class Watcher:
    cdef Batches loop
    cdef Agenda kernel
    cdef Infos infos
    cdef Residents residents
    cdef ChangeLog start_log
    cdef dict cached, assumed, gangs
    cdef object engine, pod_add, assigned_add, assigned_delete
    cdef bint shows_objects

    cdef PodInfo created(self, Py_ssize_t pod, uid)
    cdef int bound(self, PodInfo info, annotations) except -1
    cdef int started(self, PodInfo info, int64_t seconds) except -1
    cdef int ended(self, PodInfo info, bint is_bound) except -1
    cdef int happened(self, event, PodInfo old, PodInfo new) except -1
