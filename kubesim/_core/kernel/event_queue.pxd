# The event queue's memory layout: a heap of small records, a table of slots, and one Python list with the callbacks.
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t


cdef struct Entry:              # one element of the 4-ary heap, 24 bytes
    int64_t time_ns
    uint64_t tie_breaker        # the event's sequence number, or a bijective scramble of it; unique per event
    int32_t priority
    uint32_t slot               # an index into ``slots``


cdef struct Slot:               # one pending event; its function and arguments are in ``EventQueue.calls``
    uint64_t sequence           # the sequence number of the event, or 0 if the slot is free
    uint64_t next_free          # while free, the next free slot; while in use, 1 for a background event and else 0


cdef class EventQueue:
    cdef Entry* heap
    cdef Slot* slots
    cdef list calls             # calls[2 * slot] is an event's function, and calls[2 * slot + 1] its arguments
    cdef size_t heap_count      # live and cancelled entries
    cdef size_t heap_capacity
    cdef size_t slot_count      # slots ever used, which is the largest number of events pending at one time
    cdef size_t slot_capacity
    cdef uint64_t free_head     # the first slot of the free list; NO_FREE_SLOT when no slot is free
    cdef uint64_t sequence      # the sequence number of the newest event
    cdef uint64_t shuffle_seed  # seeds the order of events with equal time and priority; 0 keeps the order of insertion
    cdef readonly bint is_running           # True inside run_due or drain
    cdef bint stop_requested
    cdef readonly int64_t now_ns
    cdef readonly int64_t pending_count
    cdef readonly int64_t background_count    # pending background events, which idle detection ignores
    cdef readonly int64_t dispatched_count
    cdef readonly int64_t cancelled_count

    cdef int64_t insert(self, int64_t time_ns, int32_t priority, object function, tuple arguments) except -1
    cdef int64_t dispatch(self, int64_t time_ns, int64_t event_max, bint until_idle) except -1


cdef class Wakeup:              # coalesces many notifications into one scheduled call of ``function``
    # The kernel is the event loop on which the call is scheduled: an ``EventQueue``, or another object with ``after`` and ``cancel``.
    cdef EventQueue queue       # the kernel, if it is an ``EventQueue`` that does not override ``after``; otherwise None
    cdef object after           # the kernel's ``after`` method, used if ``queue`` is None
    cdef object cancel_call     # the kernel's ``cancel`` method
    cdef int64_t handle         # the handle of the pending call, or 0 if there is none
    cdef public object function
    cdef public int64_t delay_ns
    cdef public int32_t priority

    cpdef set(self)
    cdef int run(self) except -1
