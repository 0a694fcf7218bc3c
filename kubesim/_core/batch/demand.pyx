"""List the jobs of a batch queue that wait only for nodes, so that a node autoscaler can be shown what to add nodes for.

``units`` goes through the queue in order, and subtracts each unit's requests from the available capacity: what is free now, plus what the
autoscaler's pools may still add. It leaves out a unit that its owner's quota holds back or that can never start, since new nodes would not
help. It also stops once that capacity is used up, which keeps the autoscaler's work independent of the queue's length.

Jobs that can use the same nodes and pools share a row of ``room_KR``, which ``kind_J`` selects. The suffix of an array's name gives its
dimensions: J jobs, P Pods, K such kinds of job, R resources. A unit is a gang, or one Pod of any other job.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport WAITING, Jobs, size_of
from kubesim._core.batch.nodes.final_room cimport FinalRoom, keeps_out
from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.strategy cimport FitTest


@cython.final
cdef class Demand:
    """Lists the units that wait only for nodes. ``kind_J`` is the kind of each job."""

    cdef Jobs jobs
    cdef NodeResources resources
    cdef FinalRoom final
    cdef Order order
    cdef Quota quota                # a copy, on which the waiting jobs are charged as if they started; None without quotas
    cdef bint blocking              # a job that cannot start holds back the later ones
    cdef const int64_t[::1] kind_J
    cdef double[:, ::1] room_KR     # during ``units``: the resources that are left for each kind of job

    def __init__(self, FitTest fit not None, Order order not None, Quota quota, bint blocking, kind_J):
        self.jobs = fit.resources.jobs
        self.resources = fit.resources
        self.final = fit.final
        self.order = order
        self.quota = None if quota is None else quota.copy()
        self.blocking = blocking
        self.kind_J = kind_J

    def units(self, room_KR, parked):
        """Return the units in the queue's latest order, and then those of ``parked``. Do not call this during a pass over the queue.

        ``room_KR`` is the room of each kind of job, and is overwritten. ``parked`` are the units that have left the queue until there are
        nodes for them.
        """
        cdef Py_ssize_t job, unit
        cdef list units = []
        cdef set held_owners = set()  # in a blocking queue, those with a job that exceeds the quota
        self.room_KR = room_KR
        self.charge_running_jobs()
        self.order.list_all()
        while self.jobs.queued_count and (job := self.order.take()) >= 0:
            unit = self.jobs.next_queued(job, start=0)  # the order of a queue that suspends has the running jobs too
            if unit >= 0 and keeps_out(self.final, unit):
                continue
            if self.quota is None or (self.quota.owner_J[job] not in held_owners and self.admit(job)):
                has_room = self.add_job(job, units)
                if self.blocking and not has_room:
                    break
            elif self.blocking:
                held_owners.add(self.quota.owner_J[job])
        for unit in parked:
            if self.quota is None or self.admit(self.jobs.job_P[unit]):
                self.add_unit(unit, units)
        return units

    cdef int charge_running_jobs(self) except -1:
        cdef Py_ssize_t position
        if self.quota is not None:
            self.quota.reset()
            for position in range(self.resources.placed_count):
                self.quota.set_charged(self.jobs.job_P[self.resources.placed[position]], True)
        return 0

    cdef bint admit(self, Py_ssize_t job) noexcept:
        """Charge a job to the quota if it fits there, and return whether it does."""
        if not self.quota.admits(job, self.quota.borrowing):
            return False
        self.quota.set_charged(job, True)
        return True

    cdef bint add_job(self, Py_ssize_t job, list units) except -1:
        """Add the waiting units of a job. Return whether there is room for all of them."""
        cdef Py_ssize_t unit = self.jobs.next_queued(job, start=0)
        while unit >= 0:
            if self.jobs.state_P[unit] == WAITING and not self.add_unit(unit, units):
                return False
            unit = self.jobs.next_queued(job, unit + size_of(self.jobs, unit))
        return True

    cdef bint add_unit(self, Py_ssize_t unit, list units) except -1:
        """Add a unit unless an earlier one has overdrawn the room of its kind. Return whether there is room for it.

        The first unit without room is added too, so that the autoscaler does not remove the idle nodes that this unit will need.
        """
        cdef Py_ssize_t pod, column, job = self.jobs.job_P[unit]
        cdef double *room_R = &self.room_KR[self.kind_J[job], 0]
        if is_overdrawn(room_R, self.resources.resource_count):
            return False
        units.append(unit)
        for pod in range(unit, unit + size_of(self.jobs, unit)):
            for column in range(self.resources.resource_count):
                room_R[column] -= self.resources.request_PR[pod, column]
        return not is_overdrawn(room_R, self.resources.resource_count)


cdef inline bint is_overdrawn(const double *room_R, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        if room_R[column] < 0:
            return True
    return False
