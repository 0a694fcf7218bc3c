cimport cython
from libc.stdint cimport int64_t, uint64_t

@cython.final
@cython.no_gc
cdef class WireRequest:
    cdef readonly bytes encoded
    cdef readonly object request        # the executor's named tuple
    cdef readonly object quota_cost     # as that of backend.pyx
    cdef readonly bint is_serializable  # each of its ranges is
    cdef object layout
    cdef set with_previous              # the ``id`` of each put and delete that has prev_kv; or None

    cpdef bytes encode_response(self, result, uint64_t cluster_id, uint64_t member_id, uint64_t term)
