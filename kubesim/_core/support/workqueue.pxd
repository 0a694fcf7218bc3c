# Keys that wait to be worked on.

cdef class WorkQueue:
    cdef object kernel
    cdef object on_ready        # called when the queue turns from empty to filled
    cdef readonly object keys   # a deque: the order is the order of the adds
    cdef set dirty
    cdef set processing
    cdef dict waiting           # key -> (ready_ns, agenda handle)
    cdef dict failures          # key -> how many in a row

    cpdef add(self, key)
    cpdef add_after(self, key, delay_ns, bint is_standing=*)
    cdef int push(self, key) except -1
