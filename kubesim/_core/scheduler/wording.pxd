from libc.stdint cimport uint8_t

from kubesim._core.scheduler.placement cimport Demand, Rows


cdef class Wording:
    cdef Rows rows
    cdef const uint8_t[::1] open_N
    cdef list shortages, static_counted
    cdef tuple static_reasons, static_plugins, all_plugins
    cdef str start
    cdef object post_filter_of
    cdef dict post_filters
    cdef readonly bint preempts
    # Of the last message:
    cdef readonly tuple reasons, plugins
    cdef readonly object post_filter

    cpdef str message(self, Demand demand, Rows extra)
