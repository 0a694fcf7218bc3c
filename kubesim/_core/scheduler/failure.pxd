# The fields of ``Failure``, the result of a scheduling attempt that found no node for a Pod.
cimport cython


@cython.final
cdef class Failure:
    cdef readonly str message
    cdef readonly tuple plugins   # the rejecting plugins, whose events trigger a retry; if empty, the Pod is retried after a back-off
    cdef readonly bint is_error   # the cycle ended with an error instead of finding the Pod unschedulable
    cdef public object nominated  # the Pod's new nominated node; "" clears the nomination, and None leaves it unchanged
    cdef public tuple victims     # the Pods to evict from that node, the most important first
    # Only the compiled scheduling cycle sets these:
    cdef readonly Py_ssize_t violation_count  # the number of victims whose eviction violates a PodDisruptionBudget
    cdef readonly str post_filter_message     # the part of ``message`` that PostFilter wrote
    cdef readonly tuple reasons               # the filters' reasons, without their counts
    cdef bint lacks_resources                 # the Pod's requests fit on no allowed node, not even after preemption
