cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Agenda, Wakeup
from kubesim._core.replay.infos cimport Infos
from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.outcomes cimport Outcomes
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue


@cython.final
cdef class Watcher:
    cdef object loop     # the ``DirectScheduler``
    cdef Agenda kernel
    cdef Infos infos     # None if the Pods were given as objects
    cdef Queue queue
    cdef Wakeup wakeup
    cdef Outcomes outcomes
    cdef Cache cache
    cdef ChangeLog start_log
    cdef object gangs
    cdef dict gangs_by_name
    cdef object pod_add, assigned_add, assigned_delete  # events
    cdef bint shows_objects

    cdef PodInfo created(self, Py_ssize_t pod, uid)
    cdef PodInfo status_changed(self, PodInfo info, nominated)
    cdef int bound(self, PodInfo info) except -1
    cdef int started(self, PodInfo info, int64_t seconds) except -1
    cdef int ended(self, PodInfo info, bint is_bound) except -1
    cdef int happened(self, event, PodInfo old, PodInfo new) except -1
