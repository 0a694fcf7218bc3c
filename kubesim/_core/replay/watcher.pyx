"""The scheduler's handlers for Pod changes in a *direct replay*, which runs a workload trace without an API server.

``PodWatch`` calls them at the moment when a watch would report the change. In a full cluster,
``Scheduler._on_pod`` does this job. A ``PodInfo`` is the scheduler's record of a Pod, and ``info.facts.group`` names the Pod's gang (its
PodGroup), if any. ``info._obj`` is None until the Pod's API object is first needed.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup
from kubesim._core.replay.attempts cimport Attempt
from kubesim._core.replay.infos cimport PodInfoFactory
from kubesim._core.replay.steps cimport Steps
from kubesim._core.replay.watch cimport BOUND, CREATED, ENDED, STARTED, STATUS_UPDATED, PodHandler
from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.outcomes cimport Outcomes
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue

cdef int64_t SECOND = 1_000_000_000


@cython.final
cdef class SchedulerWatcher(PodHandler):
    """Updates the queue and the cache of a ``DirectScheduler``. API objects are built only if something reads them.

    Args:
        scheduler: The scheduler.
        info_factory: Builds each ``PodInfo`` from the trace's arrays; None if the Pods were given as API objects.
        events: The cluster events POD_ADD, ASSIGNED_POD_ADD and ASSIGNED_POD_DELETE.
        plugins_read_objects: Whether a plugin may read the objects of bound Pods and of events.
    """

    cdef object scheduler                               # the ``DirectScheduler``
    cdef EventQueue kernel
    cdef Steps steps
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

    def __init__(self, scheduler, Steps steps not None, PodInfoFactory info_factory, events, bint plugins_read_objects):
        self.scheduler = scheduler
        self.info_factory = info_factory
        self.plugins_read_objects = plugins_read_objects
        self.pod_add, self.assigned_add, self.assigned_delete = events
        self.kernel = steps.kernel
        self.steps = steps
        self.queue = scheduler.queue
        self.wakeup = scheduler.wakeup
        self.outcomes = scheduler.outcomes
        core = scheduler.engine.core
        self.cache = core.cache
        self.start_log = core.start_log
        self.gangs = core.gangs
        self.gangs_by_name = core.gangs.by_name

    cdef int on_change(self, int change, Attempt attempt, status) except -1:
        if change == CREATED:
            attempt.info = self.on_created(attempt.pod, f"{attempt.number}")
        elif change == STATUS_UPDATED:
            attempt.seen_failure, nominated = status
            attempt.info = self.on_status_changed(attempt.info, nominated)
        elif change == BOUND:
            attempt.is_seen_bound = True
            self.on_bound(attempt.info)
        elif change == STARTED:
            self.on_started(attempt.info, attempt.start_ns // SECOND)
        elif change == ENDED:
            self.on_ended(attempt.info, attempt.is_seen_bound)
        return 0

    cdef PodInfo on_created(self, Py_ssize_t pod, uid):
        """Add the Pod with the index ``pod`` in the trace to the scheduling queue and to its gang, and return its record."""
        cdef PodInfo info = self.scheduler.info_of_object(pod, uid) if self.info_factory is None else self.info_factory.info(pod, uid)
        if info.facts.group:
            gang = self.gangs_by_name.get((info.namespace, info.facts.group)) or self.gangs.of(info)
            gang.members[uid] = None  # the dict is an ordered set
        self.queue.add(info, self.kernel.now_ns)
        self.notify_queue(self.pod_add, None, info)
        self.steps.once(self.wakeup)
        return info

    cdef PodInfo on_status_changed(self, PodInfo info, nominated):
        """Handle a change of the condition or the nominated node of a pending Pod. Return the Pod's current record."""
        if nominated != (info.nominated_name() or "") and info.uid in self.queue.pods:
            before, info = info, info.nominated_to(nominated)
            self.outcomes.adopt_nomination(info)
            self.queue.update(info, (), None, self.kernel.now_ns)  # no cluster events describe this update, so no old object is needed
            if (<PodInfo> before).nominated_name():
                self.scheduler.on_nomination_changed(before, info)
        elif nominated:
            self.outcomes.adopt_nomination(info)
        self.steps.once(self.wakeup)
        return info

    cdef int on_bound(self, PodInfo info) except -1:
        """Confirm the binding of an assumed Pod."""
        info.is_assumed = False
        if self.plugins_read_objects and info._obj is not None:
            self.scheduler.record_binding_in_object(info)
        return self.notify_queue(self.assigned_add, None, info)

    cdef int on_started(self, PodInfo info, int64_t seconds) except -1:
        """Record a Pod's start time, in seconds since 1970, and clear its nominated node."""
        info.start_seconds = seconds
        info.nominated = None
        if self.plugins_read_objects and info._obj is not None:
            self.scheduler.record_start_in_object(info)
        return self.start_log.append(info.row)

    cdef int on_ended(self, PodInfo info, bint is_bound) except -1:
        """Remove a Pod that has finished or was deleted."""
        if not is_bound:
            self.scheduler.on_pending_pod_removed(info)
            return 0
        if info.facts.group:
            key = (info.namespace, info.facts.group)
            members = self.gangs_by_name[key].members
            del members[info.uid]
            if not members:
                del self.gangs_by_name[key]
        self.cache.remove(info.uid)
        return self.notify_queue(self.assigned_delete, info, None)

    cdef int notify_queue(self, event, PodInfo old, PodInfo new) except -1:
        """Pass a cluster event to the scheduling queue, and wake the scheduler if that requeued a Pod."""
        if not self.queue.pods:
            return 0
        cdef bint needs_objects = self.plugins_read_objects and self.queue.needs_event_objects()
        before = old.obj if needs_objects and old is not None else None
        after = new.obj if needs_objects and new is not None else None
        if self.queue.event(event, before, after, self.kernel.now_ns):
            self.steps.once(self.wakeup)
        return 0
