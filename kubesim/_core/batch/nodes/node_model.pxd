# Declarations for node_model.pyx, which makes a batch queue's model of the nodes as detailed as the present jobs need.
# Array suffixes: J jobs, P Pods, N nodes, R resources, C columns of a node, M distinct sets of allowed nodes (masks).
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.reservations.timeline cimport Timeline

cdef enum Detail:  # of a model, or of the reservations that were made in one
    NO_DETAIL      # there is no reservation
    SLOTS
    NODES
    SINGLE_GPUS


cdef struct Presence:  # of one job
    int32_t position    # 1 + its index in ``members``; 0 unless it is present
    int32_t witnessed   # the ``test_count`` of the last test that failed because of it
    bint has_share      # whether it requests a share of a GPU


@cython.final
cdef class PresentJobs:
    cdef NodeResources resources
    cdef int64_t[:, ::1] size_NC            # the real nodes
    cdef const uint8_t[:, ::1] allowed_MN
    cdef Presence *presence_J
    cdef int32_t *members                   # the present jobs, in no order
    cdef Py_ssize_t count
    cdef int64_t pod_count, share_count     # the Pods of all members, and the members that request a share of a GPU
    cdef set refused                        # the members that a filter has refused

    cdef bint is_tested                     # whether ``are_alike`` is up to date; if not, that is false
    cdef bint are_alike
    cdef int32_t test_count
    # While they are alike:
    cdef int64_t *least_R                   # at most the least that a Pod of theirs requests of each resource
    cdef int64_t *most_R                    # at least the most; follows ``least_R`` in the same allocation
    cdef int64_t *slots_N                   # how many of their Pods each node holds
    cdef int64_t slot_count
    cdef int64_t range_version              # counts the changes of ``least_R`` and ``most_R``
    cdef int64_t *alike_version_M           # equals ``range_version`` if each job with the mask is alike that is within the range

    cdef void add(self, Py_ssize_t job) noexcept
    cdef int remove(self, Py_ssize_t job) except -1
    cdef int test(self) except -1


@cython.final
cdef class NodeModel:
    cdef NodeResources resources
    cdef Timeline timeline                  # None without backfilling
    cdef PresentJobs present
    cdef readonly list masks                # those of the jobs that have been present
    cdef uint8_t[::1] has_arrived_M
    cdef Detail detail                      # what ``resources`` has now
    cdef Detail coarsest, finest            # the range of that
    cdef bint is_stale                      # ``resources`` lacks a change of the nodes or of their slots
    cdef bint has_quotas                    # a job may have to wait although not all slots are taken
    cdef public bint is_eager               # that may also turn out in the middle of a decision
    cdef int32_t[::1] real_row_P            # with SLOTS: the node of each Pod that has one
    cdef bint has_pod_lists                 # with SLOTS, once a single node has changed: the next two arrays list each node's Pods
    cdef int32_t[::1] first_pod_N, next_pod_P  # -1 ends a list
    cdef NodeResources empty_nodes          # the real nodes without Pods; None until ``fits_empty`` needs them

    cdef bint admit(self, Py_ssize_t job) except -1
    cdef bint adapt(self, Detail detail_min) except -1
    cdef int refine_cheaply(self) except -1
    cdef Py_ssize_t row_for(self, Py_ssize_t pod, Py_ssize_t real_row) noexcept
    cdef void unlist_pod(self, Py_ssize_t pod) noexcept
    cdef bint fits_empty(self, Py_ssize_t unit) except -1


cdef inline bint is_present(NodeModel model, Py_ssize_t job) noexcept:
    return model.present.presence_J[job].position != 0


cdef inline Detail needed_detail(NodeModel model) noexcept:
    """Return the detail for the present jobs, as far as they are tested."""
    if model.present.share_count:
        return model.finest
    if not model.present.are_alike or model.present.refused:
        return max(NODES, model.coarsest)
    may_wait = model.is_eager or model.has_quotas or model.present.pod_count > model.present.slot_count
    return SLOTS if may_wait or model.detail == SLOTS else NODES


cdef inline bint needs_test(NodeModel model) noexcept:
    """Return whether the detail depends on a test of likeness that has yet to be made."""
    return not model.present.is_tested and model.coarsest == SLOTS and not model.present.share_count and not model.present.refused


cdef inline bint is_settled(NodeModel model) noexcept:
    return not model.is_stale and not needs_test(model) and model.detail == needed_detail(model)
