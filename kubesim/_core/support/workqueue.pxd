# A controller's work queue.

cdef class WorkQueue:
    cdef object kernel
    cdef object on_ready        # called when the queue turns from empty to filled
    cdef readonly object keys   # a deque, oldest first
    cdef set dirty
    cdef set processing
    cdef dict waiting           # key -> (ready_ns, the handle of its timer)
    cdef dict failures          # key -> consecutive failures

    cpdef add(self, key)
    cpdef add_after(self, key, delay_ns, bint is_standing=*)
    cdef int push(self, key) except -1
