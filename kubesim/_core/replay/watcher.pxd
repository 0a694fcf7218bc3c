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
    cdef object scheduler                               # the ``DirectScheduler``
    cdef EventQueue kernel                              # the simulation's event queue and clock
    cdef PodInfoFactory info_factory                    # creates Pod records; None if the Pods were given as API objects
    cdef Queue queue                                    # the scheduling queue
    cdef Wakeup wakeup                                  # schedules the next run of the scheduler
    cdef Outcomes outcomes                              # handles the results of scheduling cycles, including nominations
    cdef Cache cache                                    # the bound and assumed Pods
    cdef ChangeLog start_log                            # the rows of the node table on which a Pod's start time changed
    cdef object gangs                                   # the ``Gangs``, which track the members of each PodGroup
    cdef dict gangs_by_name                             # ``gangs.by_name``: (namespace, name) -> ``Gang``
    cdef object pod_add, assigned_add, assigned_delete  # the ``ClusterEvent`` constants
    cdef bint plugins_read_objects                      # whether a plugin may read the API objects of bound Pods and of events

    cdef PodInfo on_created(self, Py_ssize_t pod, uid)
    cdef PodInfo on_status_changed(self, PodInfo info, nominated)
    cdef int on_bound(self, PodInfo info) except -1
    cdef int on_started(self, PodInfo info, int64_t seconds) except -1
    cdef int on_ended(self, PodInfo info, bint is_bound) except -1
    cdef int notify_queue(self, event, PodInfo old, PodInfo new) except -1
