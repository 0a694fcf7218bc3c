# Declarations for backlog.pyx, which finds the unschedulable Pods that are worth retrying. A slot is the record of one such Pod,
# a class is a group of Pods that are allowed on the same nodes, and a sequence is an ordered list of slots.
# A class's mask marks those nodes. Its plane says which available resources count: the free ones, or also those that preemption frees.
# A slot's copies are the number of such Pods that must fit at once, which exceeds 1 for a gang (Pods that start together).
# The suffix of an array gives its shape: S slots, C classes, K changed rows, W resource columns.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog, RowChanges
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.availability cimport AvailableResources, AvailabilityCache
from kubesim._core.scheduler.slots cimport Slots

cdef enum:
    RETRY_CLASS = 0   # the class without a node mask; its Pods are retried by the next search
    GANG_CLASS = 1    # the class of the slots in ``Backlog.gangs``
    ALL_MEMBERS = -1  # in place of a number of copies: the Pod stands for a gang whose members must be examined


@cython.final
cdef class Backlog(Slots):
    cdef object screen             # the Python ``BacklogScreen``, which assigns Pods to classes and computes the masks
    cdef object gpu_plugin         # the name of the GpuDevices plugin
    cdef AvailabilityCache availability  # the resources that are available on each node to Pods of each priority
    cdef Rows rows                 # the node table's allocatable and requested amounts
    cdef ChangeLog node_log        # the log of changes to Node objects
    cdef int64_t nodes_version     # identifies the state of the nodes when the masks were last refreshed
    cdef readonly RowChanges changes  # when each row last changed, on a logical clock
    cdef readonly set events       # the cluster events that trigger a new search
    cdef public bint depends_on_pods  # whether a mask depends on other Pods
    cdef readonly int64_t opened_at   # the value of ``changes.clock`` at the last ``reopen``
    cdef public int64_t round         # grows when time has passed, or an event may help; see gang_room.pyx
    cdef int64_t round_ns             # the time of the last search
    # The classes:
    cdef readonly list counts_C         # the number of slots in the class
    cdef readonly list masks_C          # one byte per row: how many of its Pods the node allows; None retries all Pods of the class
    cdef readonly bytearray plane_C     # FREE_PLANE if the Pods can use only free resources, PREEMPTED_PLANE if they may preempt
    cdef readonly bytearray is_local_C  # whether the mask omits some filters, which ``BacklogScreen.narrowed`` runs during a search
    cdef readonly dict ports_by_class   # the host ports of the classes that have some
    cdef readonly dict stale            # the classes whose mask ``BacklogScreen.refresh`` must recompute, as keys
    cdef readonly dict shortcuts        # a cache for ``admit``: a Pod's constraints other than its requests -> its class
    # The slots:
    cdef readonly dict gangs             # the ``WaitingGang`` of each slot in GANG_CLASS
    cdef readonly dict on_release        # the functions to call when a slot is released, for the slots that have some
    cdef dict nominated_by_row           # the slots of the Pods that are nominated to each row
    cdef int64_t woken_at                # the value of ``changes.clock`` up to which those rows were checked for changes
    # The last request that was found to fit on no node, and the value of ``changes.clock`` at that time:
    cdef Facts no_fit_facts  # the parsed Pod spec
    cdef int64_t no_fit_at, no_fit_copies, no_fit_gpu_need
    cdef readonly int64_t visit_count  # the slots that all searches have entered, by which tests measure their cost
    # The state of one search:
    cdef AvailableResources available
    cdef readonly int64_t since  # no Pod of the sequence fits on a row that last changed by this value of ``changes.clock``
    cdef int64_t[::1] changed_rows_K  # the changed rows on which the minimum requests of the sequence fit
    cdef Py_ssize_t changed_count
    cdef int64_t[::1] max_available_W  # per resource, the most that is available on any of those rows
    cdef int64_t[::1] bound_W          # the requests of the bound that is being checked
    cdef int64_t maskless_classes  # the set of the classes that have no mask
    cdef list narrowed_masks_C   # ``masks_C`` without the changed rows that the omitted filters reject; see ``is_local_C``
    cdef int64_t rejected_slot   # the last slot that fitted on no changed row, or EMPTY
    cdef int64_t before, after   # the sequences on both sides of the slot that was found

    cpdef int64_t admit(self, PodInfo pod, tuple rejected_by, int64_t copies) except -2
    cpdef int64_t gpu_need(self, PodInfo pod, tuple rejected_by) except -1
    cpdef int64_t new_slot(self, Demand demand, int64_t copies, int64_t gpu_need=*) except -1
    cpdef int assign(self, int64_t slot, Py_ssize_t class_index) except -1
    cpdef int release(self, int64_t slot) except -1
    cpdef bint wakes(self, event, old, new) except -1
    cdef int64_t split(self, int64_t sequence, int64_t priority, int64_t since) except -2
    cdef object nominated_node(self, int64_t slot)
    cdef int record_no_fit(self, Facts facts, int64_t copies, int64_t gpu_need) except -1
    cdef int resize_to_table(self) except -1
    cdef int refresh(self) except -1
    cdef int begin_search(self, int64_t priority, int64_t since, int64_t sequence) except -1
    cdef bint may_fit(self, const int64_t *requests) noexcept
    cdef int64_t search(self, int64_t slot) except -2
    cdef bint is_worth_retrying(self, int64_t slot) except -1
    cdef bint fits_on_changed(self, const int64_t *requests, Py_ssize_t class_index, bytes mask) except -1
    cdef bint fits_anywhere(self, int64_t slot) except -1
    cdef bint all_copies_fit(self, const int64_t *requests, Py_ssize_t class_index, int64_t wanted) except -1
