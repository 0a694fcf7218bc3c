# Delay the writes to Pods on their way to the scheduler and the kubelets. The reference is _core/replay/watch.pyx.
#
# A write joins the batch that is in transit, and starts one only if there is none. So a write that changes nothing for the scheduler,
# such as the start of a Pod, still matters: a Pod that is created half a millisecond later is delivered with it, and waits half as long.
#
# ``publish`` queues a write, ``send`` puts it in transit within the same instant (value of the clock), and it arrives with its batch. With
# a latency of 1 ms, writes at 0 and 0.5 ms both arrive at 1 ms, and one at 1.2 ms arrives at 2.2 ms.

cdef enum:  # the changes of a ``Write``
    CREATED, STATUS_UPDATED, BOUND, STARTED, READINESS_CHANGED, ENDED


@cython.final
cdef class Watch:
    """The writes that have not been delivered yet."""

    cdef Instant instant
    cdef int64_t latency_ns
    cdef Fifo writes                  # of ``Write``, the oldest first
    cdef Py_ssize_t in_transit_count  # how many of them were sent
    cdef int64_t delivery_ns          # the later instant at which those arrive, or NO_TIME
    cdef bint is_send_scheduled       # whether a SEND event is due
    cdef bint sends_at_once           # whether ``publish`` may do without that event
    cdef uint64_t delivery_sequence   # as in the ``Event`` of the next delivery
    cdef object on_send               # as in ``PodWatch``

    def __cinit__(self, Plan plan, Instant instant):
        self.instant = instant
        self.latency_ns = plan.latency_ns
        self.delivery_ns = NO_TIME
        self.sends_at_once = plan.latency_ns != 0

    def __dealloc__(self):
        PyMem_RawFree(self.writes.buffer)

    cdef inline int publish(self, int change, Unit *unit) except -1 nogil:
        """Add a write, which is sent after the events that are due already."""
        require(unit.number != FREED, "a freed unit is written")
        append[Write](&self.writes, Write(change, unit))
        if self.sends_at_once and not self.instant.events.count:
            # SEND would be the next event, and would schedule no other in this instant. So sending now gives the same order.
            self.send()
        else:
            self.schedule_send()

    cdef inline int schedule_send(self) except -1 nogil:
        if not self.is_send_scheduled:
            self.is_send_scheduled = True
            self.instant.schedule(SEND, NULL)

    cdef inline int send(self) except -1 nogil:
        """Put the new writes in transit."""
        if self.on_send is not None:
            with gil:
                self.on_send()
                self.on_send = None
        if not self.in_transit_count and self.writes.count:
            if self.latency_ns:
                self.delivery_sequence = self.instant.kernel.sequence
                self.delivery_ns = self.instant.now_ns + self.latency_ns
            else:
                self.instant.schedule(DELIVER, NULL)
        self.is_send_scheduled = False
        self.in_transit_count = self.writes.count

    cdef inline bint arrives_at(self, int64_t now_ns) noexcept nogil:
        """Return whether the writes in transit arrive in an instant that has just begun. The caller must then deliver them."""
        if self.delivery_ns != now_ns:
            return False
        self.delivery_ns = NO_TIME
        return True

    cdef inline bint has_only_binding(self) noexcept nogil:
        return self.writes.count == 1 and (<Write *> self.writes.first).change == BOUND

    cdef inline Write receive(self) noexcept nogil:
        """Remove the oldest write in transit, and return it."""
        cdef Write write
        take(&self.writes, &write)
        self.in_transit_count -= 1
        require(write.unit.number != FREED, "a write of a freed unit is delivered")
        return write
