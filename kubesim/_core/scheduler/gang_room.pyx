"""Decide whether a waiting gang is worth retrying. scheduler/backlog/gangs.py describes the gangs.

A gang has *roles*, such as one launcher and eight workers. It is retried unless one of these holds:

- Too few members have room, even if each role had the nodes to itself.
- In this *round*, an equal gang was refused, or one whose last role needs no more. A round ends when time passes, or an event may help.

The reference implementation is in tests/scheduler/test_backlog_search.py.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.availability cimport FREE_PLANE, GPU_FROM_END, PREEMPTED_PLANE, add_demand
from kubesim._core.scheduler.availability cimport AvailabilityCache, AvailableResources
from kubesim._core.scheduler.limits cimport ports_conflict
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.slots cimport fits

import numpy as np

cdef enum:
    REFUSALS_MAX = 32  # a longer list would cost more than it saves; shrinks to 1


@cython.final
cdef class Role:
    """``count`` members of one class of the backlog, with equal requests and host ports. A row takes ``per_row_max`` of them at most."""

    cdef Py_ssize_t class_index, width
    cdef int plane
    cdef Demand demand
    cdef int64_t gpu_need, per_row_max, count
    cdef tuple ports
    cdef int64_t[::1] requests_W

    def __init__(
        self, Py_ssize_t class_index, bint preempts, Demand demand, int64_t gpu_need, tuple ports not None, int64_t per_row_max,
        int64_t count,
    ):
        self.class_index, self.demand, self.gpu_need = class_index, demand, gpu_need
        self.plane = PREEMPTED_PLANE if preempts else FREE_PLANE
        self.ports, self.per_row_max, self.count = ports, per_row_max, count

    cdef const int64_t *requests(self, Py_ssize_t width) except NULL:
        """Return the requests in the layout of ``AvailableResources``, which changes with each new resource."""
        if self.width != width:
            self.width, self.requests_W = width, np.zeros(width, np.int64)
            self.requests_W[width - GPU_FROM_END] = self.gpu_need
            if self.demand is not None:
                add_demand(&self.requests_W[0], width, self.demand, sign=1)
        return &self.requests_W[0]


@cython.final
cdef class Refusals:
    """The last roles of the gangs that were refused in one round. Gangs that are equal in all else share this object."""

    cdef object __weakref__
    cdef int64_t round_number
    cdef list roles

    def __cinit__(self):
        self.roles = []

    cpdef int add(self, Role role, int64_t round_number) except -1:
        """Record that a gang with this last role does not fit."""
        if self.round_number != round_number:
            self.round_number, self.roles = round_number, []
        elif len(self.roles) == REFUSALS_MAX:
            del self.roles[0]
        self.roles.append(role)
        return 0


cdef bint is_refused(object refusals, const int64_t *requests, int64_t count, int64_t round_number, Py_ssize_t width) except -1:
    """Return whether ``Refusals`` have a role of this round that needs no more than ``count`` Pods with these requests."""
    cdef Role refused
    if (<Refusals> refusals).round_number == round_number:
        for refused in (<Refusals> refusals).roles:
            if refused.count <= count and fits(refused.requests(width), requests, width):
                return True
    return False


@cython.final
cdef class WaitingGang:
    """A gang that can start if all but ``spare_count`` of its members fit. ``masks_C`` is the backlog's list of masks."""

    def __init__(
        self, AvailabilityCache availability not None, list masks_C not None, tuple roles not None, int64_t spare_count,
        Refusals refusals not None,
    ):
        if not roles or not all([type(role) is Role for role in roles]):
            raise TypeError(f"expected one Role or more, got {roles}")
        self.availability, self.masks_C, self.roles, self.spare_count, self.refusals = availability, masks_C, roles, spare_count, refusals

    cdef bint may_start(self, AvailableResources available, int64_t round_number) except -1:
        cdef Role role, last = self.roles[len(self.roles) - 1]
        cdef int64_t fitting, spare_count = self.spare_count
        cdef const int64_t *requests
        for role in self.roles:
            if self.masks_C[role.class_index] is None:  # its class was dissolved
                return True
        if is_refused(self.refusals, last.requests(available.width), last.count, round_number, available.width):
            return False
        for role in self.roles:
            mask = self.masks_C[role.class_index]
            requests = role.requests(available.width)
            fitting = copies_that_fit(self.availability, available, role.plane, mask, requests, role.ports, role.per_row_max, role.count)
            spare_count -= role.count - fitting
            if spare_count < 0:
                if not role.ports:  # equal gangs may have other port numbers
                    (<Refusals> self.refusals).add(last, round_number)
                return False
        return True

    cdef const int64_t *last_role(self, Py_ssize_t width, int64_t *count) except NULL:
        """Return the requests of the last role, and write its number of members."""
        cdef Role last = self.roles[len(self.roles) - 1]
        count[0] = last.count
        return last.requests(width)


cdef int64_t copies_that_fit(
    AvailabilityCache availability, AvailableResources available, int plane, bytes mask, const int64_t *requests, tuple ports,
    int64_t per_row_max, int64_t wanted,
) except -1:
    """Return an upper bound of how many such Pods fit together, but no more than ``wanted``. O(rows)."""
    cdef const unsigned char *room_N = checked_mask(availability, mask)
    cdef const int64_t *amounts
    cdef int64_t count, room, missing = wanted
    cdef Py_ssize_t row, column, width = available.width
    for row in range(len(availability.pods)):
        if not room_N[row]:
            continue
        availability.update(available, row)
        amounts = &available.amounts_N2W[row, plane, 0]
        if not fits(requests, amounts, width) or (ports and not are_ports_free(availability, available.priority, plane, ports, row)):
            continue
        room = min(<int64_t> room_N[row], per_row_max)
        count = missing if room == UNLIMITED else min(missing, room)
        for column in range(width):
            if requests[column] and column != width - GPU_FROM_END:  # that column has the largest request that fits, and no sum
                count = min(count, amounts[column] // requests[column])
        missing -= count
        if not missing:
            break
    return wanted - missing


cdef bint are_ports_free(AvailabilityCache availability, int64_t priority, int plane, tuple ports, Py_ssize_t row) except -1:
    """Return whether host ports are free on a row, or held only by Pods that may be preempted."""
    cdef PodInfo pod
    for pod in (<dict> availability.pods[row]).values():
        if (pod.facts.priority >= priority or plane != PREEMPTED_PLANE) and ports_conflict(ports, pod.facts.host_ports):
            return False
    for pod in availability.nominated_on(row, priority) or ():
        if ports_conflict(ports, pod.facts.host_ports):
            return False
    return True
