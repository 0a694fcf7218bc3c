"""The whole scheduling cycle of a Pod that only built-in plugins decide about: from the queue to its binding or its rejection.

It runs the steps that ``Placer.choose`` would run, and leaves every other Pod to the loop.
"""

from libc.math cimport INFINITY
from libc.stdint cimport int64_t

from kubesim._core.replay.attempts cimport Attempt, DirectPods
from kubesim._core.replay.feed cimport UNSCHEDULABLE
from kubesim._core.scheduler.batches cimport Shortcut
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.residents cimport Residents
from kubesim._core.scheduler.room cimport ChangeLog
from kubesim._core.scheduler.scan cimport Scan
from kubesim._core.scheduler.waiting cimport QueuedPod
from kubesim._core.scheduler.wording cimport Wording

from numpy import bool_ as BOOL, empty

cdef enum:  # in place of a row
    NO_FIT = -1  # -2: the amounts are too large for the compiled pass


cdef class DirectCycle(Shortcut):
    """For Pods from ``Infos``, in a profile without custom plugins. ``wait_reason`` numbers the cause of a message."""

    cdef DirectPods store
    cdef Queue queue
    cdef Residents residents
    cdef ChangeLog node_log
    cdef object placer, gangs, nominator
    cdef list names
    cdef dict cached
    cdef dict plans  # ``Placer.fixed_steps`` by the address of the node rules, which the templates keep alive
    cdef dict wordings  # by template
    cdef int64_t planned_at
    cdef object wait_reason
    cdef dict wait_reasons  # by ``Wording.reasons``

    def __init__(self, DirectPods store not None, Queue queue not None, engine, placer, wait_reason):
        self.store, self.queue, self.placer, self.gangs, self.nominator = store, queue, placer, engine.gangs, engine.nominator
        self.residents, self.node_log, self.names = engine.table.residents, engine.table.node_log, engine.table.names
        self.cached, self.plans = engine.cache.pods, {}
        self.wordings, self.wait_reason, self.wait_reasons = {}, wait_reason, {}

    cdef Py_ssize_t bind(self, QueuedPod queued) except -1:
        cdef PodInfo info = queued.info
        cdef tuple plan
        if len(self.nominator) or not self.is_ordinary(info):
            return 0
        plan = self.plan_of(info)
        if plan is None:
            return 0
        if info.facts.group:
            return self.bind_gang(info, plan)
        cdef Py_ssize_t row = self.choose(info, plan)
        return self.enter(info, row) if row >= 0 else row == NO_FIT and self.reject(queued)

    def feasible(self, QueuedPod queued not None):
        cdef PodInfo info = queued.info
        cdef tuple plan = None if len(self.nominator) or not self.is_ordinary(info) else self.plan_of(info)
        if plan is None or not (<Scan> plan[0]).start(info.facts.demand, info.facts.demand):
            return None
        (<Scan> plan[0]).apply(plan[1])
        cdef Py_ssize_t row, count = len(self.names)
        feasible_N = empty(count, BOOL)
        cdef unsigned char[::1] flags_N = feasible_N
        for row in range(count):
            flags_N[row] = (<Scan> plan[0]).totals.values[row] > -INFINITY
        return feasible_N

    def bind_at(self, QueuedPod queued not None, Py_ssize_t row):
        cdef PodInfo info = queued.info
        if len(self.nominator) or info.facts.group or not self.is_ordinary(info) or self.plan_of(info) is None:
            return False
        return self.enter(info, row)

    cdef bint is_ordinary(self, PodInfo info) except -1:
        """Whether it was never nominated, which makes a new record, and has not been deleted meanwhile."""
        return info.template is not None and self.store.exists(info.uid)

    cdef tuple plan_of(self, PodInfo info):
        if self.planned_at != self.node_log.end:
            self.planned_at = self.node_log.end
            self.plans.clear()
            self.wordings.clear()
        key = <size_t> <void *> info.facts.node_rules
        plan = self.plans.get(key, self)
        if plan is self:
            plan = self.plans[key] = self.placer.fixed_steps(info)
        return plan

    cdef Py_ssize_t choose(self, PodInfo info, tuple plan) except -3:
        return (<Scan> plan[0]).choose(info.facts.demand, plan[1], plan[2])

    cdef bint reject(self, QueuedPod queued) except -1:
        """Requeue and report a Pod that fits nowhere, unless it could preempt."""
        cdef PodInfo info = queued.info
        cdef Wording wording = self.wordings.get(info.template)
        if wording is None:
            wording = self.wordings[info.template] = self.placer.rejections.wording(info)
        if wording is None or (wording.preempts and self.residents.has_pods_below(info.facts.priority)):
            return False
        failure = ("Unschedulable", wording.message(info.facts.demand, None))
        if wording.reasons not in self.wait_reasons:
            self.wait_reasons[wording.reasons] = self.wait_reason(failure[1])
        self.queue.fail(queued, wording.plugins, self.store.kernel.now_ns)
        cdef Attempt attempt = self.store.attempt(info.uid)
        if failure != attempt.seen_failure:
            self.store.write_status(attempt, failure, None, UNSCHEDULABLE, self.wait_reasons[wording.reasons])
        return True

    cdef bint enter(self, PodInfo info, Py_ssize_t row) except -1:
        info.node_name = self.names[row]
        self.cached[info.uid] = info
        self.residents.enter(info, row)
        self.store.bind(info, info.node_name, None)
        self.queue.done(info.uid)
        return True

    cdef Py_ssize_t bind_gang(self, PodInfo first, tuple plan) except -1:
        """Equal Pods that are sure to fit need no trial."""
        cdef Scan scan = plan[0]
        cdef list uids = self.gangs.members(first.namespace, first.facts.group)
        cdef list infos = [(<QueuedPod?> self.queue.pods[uid]).info for uid in uids]
        cdef PodInfo info
        for info in infos:
            if info.facts is not first.facts or not self.is_ordinary(info):
                return 0
        if not scan.start(first.facts.demand, first.facts.demand):
            return 0
        scan.apply(plan[1])
        if not has_room(scan, self.residents.rows, first.facts.demand, len(infos)):
            return 0
        for info in infos:
            self.queue.take(info.uid)
            row = self.choose(info, plan)
            if row < 0:
                raise AssertionError(f"{info} does not fit, though its gang does")
            self.enter(info, row)
        return len(infos)


cdef bint has_room(Scan scan, Rows rows, Demand demand, int64_t wanted) noexcept:
    """Whether so many copies of a demand fit on the feasible rows."""
    cdef Py_ssize_t row, index, column
    cdef int64_t count
    for row in range(scan.size):
        if scan.totals.values[row] > -INFINITY:
            count = rows.count_max_N[row] - rows.count_N[row]
            for index in range(demand.size):
                column = demand.columns[index]
                count = min(count, (rows.allocatable_NR[row, column] - rows.used_NR[row, column]) // demand.amounts[index])
            wanted -= count
            if wanted <= 0:
                return True
    return False
