cimport cython


@cython.final
cdef class Failure:
    cdef readonly str message
    cdef readonly tuple plugins    # that rejected the Pod; it waits for their events, and without any for a back-off
    cdef readonly bint is_error    # the cycle reached no verdict
    cdef public object nominated   # its new nominated node; "" drops the nomination, and None leaves it
    cdef public tuple victims      # to evict from that node, the most important first
    # Known only to the compiled cycle:
    cdef readonly Py_ssize_t violation_count  # victims whose eviction violates a PodDisruptionBudget
    cdef readonly str post_filter_message     # the part of ``message`` that PostFilter wrote
    cdef readonly tuple reasons               # the filters' reasons, without their counts
    cdef bint lacks_room                      # its amounts fit on no allowed node, not even after preemption
