# Declarations for final_room.pyx, which tells whether a unit (a gang, or one Pod of any other job) can ever start.
# Array suffixes: J jobs, N nodes, C columns of a node.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.quota cimport Quota


@cython.final
cdef class FinalRoom:
    cdef NodeResources resources
    cdef const uint8_t[::1] preempts_J  # whether the scheduler may preempt for the job
    cdef Quota quota                    # a copy, on which only the jobs with an endless Pod are charged; None without quotas
    cdef set pods                       # the endless Pods
    cdef set later_pods                 # if the queue suspends, those that come after the tested unit in its order; otherwise None
    cdef dict pod_counts                # with quotas: by job, how many of those it has
    cdef int64_t[:, ::1] free_NC        # see ``room_NC``
    cdef int64_t layout_version         # that of ``resources`` for which ``free_NC`` holds
    cdef int64_t change_count           # of ``pods``
    cdef int64_t leaver_count           # the endless Pods that have left
    cdef set kept_out                   # the units for which ``keeps_out`` was true
    cdef int64_t kept_out_version       # the ``gain_version`` for which that holds
    cdef public object lacks_nodes_for

    cdef int add(self, Py_ssize_t pod) except -1
    cdef int remove(self, Py_ssize_t pod) except -1
    cdef int set_later_pods(self, set pods) except -1
    cdef const int64_t *room_NC(self) except NULL
    cdef bint admits(self, Py_ssize_t job) noexcept
    cdef bint will_fit(self, Py_ssize_t unit) except -1
    cdef bint leaves_chance(self, Py_ssize_t unit) except -1
    cdef bint is_hopeless(self, Py_ssize_t unit) except -1


cdef inline int64_t room_version(FinalRoom final) noexcept:
    """Return a positive number that grows whenever the final room or quota changes."""
    return final.change_count + final.resources.layout_version


cdef inline int64_t gain_version(FinalRoom final) noexcept:
    """Return a positive number that grows whenever a unit that could never start may have got a chance."""
    return final.leaver_count + final.resources.nodes_version


cdef inline bint keeps_out(FinalRoom final, Py_ssize_t unit) except -1:
    """Return whether a queued unit can never start, neither by preemption nor on nodes that may come."""
    # A unit that is too large for the first nodes has left the queue on arrival.
    return (len(final.pods) > 0 or final.resources.nodes_version > 1) and final.is_hopeless(unit)
