"""What the scheduler of a direct replay does with each write that its watch delivers; ``Scheduler._on_pod`` does it in a cluster."""

from libc.stdint cimport int64_t

from kubesim._core.replay.infos cimport Infos
from kubesim._core.scheduler.batches cimport Batches
from kubesim._core.scheduler.pods cimport PodInfo


cdef class Watcher:
    """Feeds a ``DirectScheduler``, and leaves to its methods whatever concerns objects.

    Args:
        loop: The scheduler.
        infos: Makes the records of Pods; None if they were given as objects.
        events: POD_ADD, ASSIGNED_POD_ADD and ASSIGNED_POD_DELETE.
        shows_objects: Whether a plugin may read the objects of bound Pods and of events.
    """

    def __init__(self, Batches loop not None, Infos infos, events, bint shows_objects):
        self.loop, self.kernel, self.engine, self.infos, self.shows_objects = loop, loop.kernel, loop.engine, infos, shows_objects
        self.pod_add, self.assigned_add, self.assigned_delete = events
        self.residents, self.start_log = self.engine.table.residents, self.engine.table.start_log
        self.cached, self.assumed, self.gangs = self.engine.cache.pods, self.engine.cache.assumed, self.engine.gangs.by_name

    cdef PodInfo created(self, Py_ssize_t pod, uid):
        cdef PodInfo info = self.loop.info_of_object(pod, uid) if self.infos is None else self.infos.info(pod, uid)
        if info.facts.group:
            gang = self.gangs.get((info.namespace, info.facts.group)) or self.engine.gangs.of(info)
            gang.members[uid] = None
        self.loop.queue.add(info, self.kernel.now_ns)
        self.happened(self.pod_add, None, info)
        self.loop.wakeup.set()
        return info

    cdef int bound(self, PodInfo info, annotations) except -1:
        if info._obj is None:
            info.annotations = annotations
        elif self.shows_objects:
            self.loop.show_bound(info, annotations)
        return self.happened(self.assigned_add, None, info)

    cdef int started(self, PodInfo info, int64_t seconds) except -1:
        info.started = seconds
        if self.shows_objects and info._obj is not None:
            self.loop.show_started(info)
        return self.start_log.append(info.row)

    cdef int ended(self, PodInfo info, bint is_bound) except -1:
        if not is_bound:
            self.loop.pending_removed(info)
            return 0
        if info.facts.group:
            key = (info.namespace, info.facts.group)
            members = self.gangs[key].members
            del members[info.uid]
            if not members:
                del self.gangs[key]
        if info.facts.features or not self.residents.rows.alive_N[info.row]:  # it has ports, or may free the row of a removed node
            self.engine.cache.remove(info.uid)
        else:
            del self.cached[info.uid]
            if self.assumed:
                self.assumed.pop(info.uid, None)
            self.residents.leave(info)
        return self.happened(self.assigned_delete, info, None)

    cdef int happened(self, event, PodInfo old, PodInfo new) except -1:
        if not self.loop.queue.pods:
            return 0
        cdef bint shows = self.shows_objects and self.loop.queue.reads_objects()
        before, after = old.obj if shows and old is not None else None, new.obj if shows and new is not None else None
        if self.loop.queue.event(event, before, after, self.kernel.now_ns):
            self.loop.wakeup.set()
        return 0
