"""``FinalRoom``: the room and the quota that are left once every Pod that will end has ended.

This is the batch queue's one test of whether a unit can ever start. For example, a job without a duration holds 6 of 8 CPUs. That keeps a
job of 4 out for ever, so the latter gets no reservation, and holds back no other job.

A Pod is *endless* if it will never end. With backfilling, so is one whose end cannot be foreseen. An endless Pod does not keep out a unit
that may preempt or suspend it as a victim. A unit is a gang, or one Pod of any other job.
"""

cimport cython
from libc.string cimport memcpy

from kubesim._core.batch.nodes.node_resources cimport UnitRequest, add_scaled, holds

import numpy as np


@cython.final
cdef class FinalRoom:
    """The caller reports each endless Pod to ``add`` after it has got its node in ``resources``, and to ``remove`` before it leaves.

    Attributes:
        lacks_nodes_for: None if the nodes never change. Otherwise, given a unit and the Pods that stay, it returns whether even the
            nodes that may come or return leave that unit no room.
    """

    def __init__(self, NodeResources resources not None, Quota quota, preempts_J):
        self.resources = resources
        self.preempts_J = preempts_J.view(np.uint8)
        self.quota = None if quota is None else quota.copy()
        self.pods = set()
        self.pod_counts = {}
        self.kept_out = set()

    cdef int add(self, Py_ssize_t pod) except -1:
        if pod not in self.pods:
            self.pods.add(pod)
            count_pod(self, pod, change=1)
        return 0

    cdef int remove(self, Py_ssize_t pod) except -1:
        if pod in self.pods:
            self.pods.remove(pod)
            self.leaver_count += 1
            if self.later_pods is not None:
                self.later_pods.discard(pod)
            count_pod(self, pod, change=-1)
        return 0

    cdef int set_later_pods(self, set pods) except -1:
        """In a queue that suspends, name the victims of the units that are tested next."""
        if pods != self.later_pods:
            self.later_pods = pods
            self.kept_out.clear()
        return 0

    def staying_pods(self, Py_ssize_t unit):
        """Return the endless Pods that are not a unit's victims."""
        return list(self.pods - victims_of(self, self.resources.jobs.job_P[unit]))

    cdef const int64_t *room_NC(self) except NULL:
        """Return what the endless Pods leave of each node."""
        if not self.pods:
            return &self.resources.size_NC[0, 0]
        if self.layout_version != self.resources.layout_version:
            self.layout_version = self.resources.layout_version
            self.free_NC = self.resources.size_NC.copy()
            for pod in self.pods:
                add_usage(self.resources, &self.free_NC[0, 0], pod, sign=-1)
        return &self.free_NC[0, 0]

    cdef bint admits(self, Py_ssize_t job) noexcept:
        """Return whether the endless Pods leave a job its quota."""
        return self.quota is None or self.quota.admits(job, self.quota.borrowing)

    cdef bint will_fit(self, Py_ssize_t unit) except -1:
        """Return whether the endless Pods leave a queued unit its quota, and room on the present nodes."""
        if not self.admits(self.resources.jobs.job_P[unit]):
            return False
        # A unit that is too large for the empty nodes has left the queue on arrival.
        cdef bint is_as_on_arrival = not self.pods and self.lacks_nodes_for is None and self.resources.narrowed is None
        return is_as_on_arrival or has_room(self, unit)

    cdef bint leaves_chance(self, Py_ssize_t unit) except -1:
        """As ``will_fit``, but for any unit, and it also gets the room of its victims."""
        cdef NodeResources resources = self.resources
        if self.admits(resources.jobs.job_P[unit]) and has_room(self, unit):
            return True
        cdef set victims = victims_of(self, resources.jobs.job_P[unit])
        if not victims:
            return False
        cdef int64_t *room_NC = &resources.scratch_NC[0, 0]
        memcpy(room_NC, self.room_NC(), resources.row_count * resources.width * sizeof(int64_t))
        for pod in victims:
            add_usage(resources, room_NC, pod, sign=1)
        cdef UnitRequest lower = resources.minimum_request(unit)
        return holds(resources, room_NC, unit, &lower)

    cdef bint is_hopeless(self, Py_ssize_t unit) except -1:
        """Return whether a unit can never start; see ``keeps_out`` in final_room.pxd.

        A queue passes such a unit in each decision. So a yes is cached until an endless Pod leaves, or the nodes change.
        """
        cdef Py_ssize_t job = self.resources.jobs.job_P[unit]
        if self.kept_out_version != gain_version(self):
            self.kept_out_version = gain_version(self)
            self.kept_out.clear()
        if unit in self.kept_out:
            return True
        if self.leaves_chance(unit):
            return False
        cdef bint may_get_nodes = self.lacks_nodes_for is not None and self.admits(job)
        if may_get_nodes and not self.lacks_nodes_for(unit, self.staying_pods(unit)):
            return False
        self.kept_out.add(unit)
        return True


cdef bint has_room(FinalRoom self, Py_ssize_t unit) except -1:
    cdef UnitRequest lower = self.resources.minimum_request(unit)
    return holds(self.resources, self.room_NC(), unit, &lower)


cdef int count_pod(FinalRoom self, Py_ssize_t pod, int change) except -1:
    """Subtract an endless Pod's usage from the room and the quota. With a ``change`` of -1, add it again."""
    cdef Py_ssize_t job = self.resources.jobs.job_P[pod]
    self.change_count += 1
    if self.layout_version == self.resources.layout_version:
        add_usage(self.resources, &self.free_NC[0, 0], pod, sign=-change)
    if self.quota is not None:
        self.pod_counts[job] = self.pod_counts.get(job, 0) + change
        self.quota.set_charged(job, self.pod_counts[job] > 0)
    return 0


cdef inline int add_usage(NodeResources resources, int64_t *room_NC, Py_ssize_t pod, int sign) except -1:
    add_scaled(room_NC + resources.row_P[pod] * resources.width, resources.usage_of(pod), sign, resources.width)
    return 0


cdef set victims_of(FinalRoom self, Py_ssize_t job):
    """Return a job's victims. A job that lacks its quota, or has to borrow, preempts none."""
    cdef Py_ssize_t pod
    if self.later_pods is not None:
        return self.later_pods
    cdef const int64_t[::1] priority_J = self.resources.jobs.priority_J
    if not self.preempts_J[job] or (self.quota is not None and not self.quota.is_within_own(job)):
        return set()
    return {pod for pod in self.pods if priority_J[self.resources.jobs.job_P[pod]] < priority_J[job]}
