# Declarations for watcher.pyx, the scheduler's handlers for Pod changes when a trace is replayed without an API server.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup
from kubesim._core.replay.infos cimport PodInfoFactory
from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.outcomes cimport Outcomes
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue


@cython.final
cdef class SchedulerWatcher:
    cdef object loop                                    # the ``DirectScheduler``
    cdef EventQueue kernel
    cdef PodInfoFactory infos                                    # creates Pod records; None if the Pods were given as API objects
    cdef Queue queue
    cdef Wakeup wakeup
    cdef Outcomes outcomes
    cdef Cache cache
    cdef ChangeLog start_log                            # the rows of the node table on which a Pod's start time changed
    cdef object gangs
    cdef dict gangs_by_name
    cdef object pod_add, assigned_add, assigned_delete  # the ``ClusterEvent`` constants
    cdef bint plugins_read_objects                      # whether a plugin may read the API objects of bound Pods and of events

    cdef PodInfo on_created(self, Py_ssize_t pod, uid)
    cdef PodInfo on_status_changed(self, PodInfo info, nominated)
    cdef int on_bound(self, PodInfo info) except -1
    cdef int started(self, PodInfo info, int64_t seconds) except -1
    cdef int on_ended(self, PodInfo info, bint is_bound) except -1
    cdef int notify_queue(self, event, PodInfo old, PodInfo new) except -1
