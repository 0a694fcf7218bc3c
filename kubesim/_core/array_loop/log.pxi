# The table of all attempts, which becomes the results. It has the fields of _core/replay/attempts.pxd.
#
# An *attempt* is one life of a Pod, from its creation to its end: a Pod that is preempted once has two. Attempts are numbered in the order
# of their creation, and those of a unit's Pods are consecutive, from ``unit.number`` on. The fields of an attempt are int64 values such as
# NODE and BOUND_NS, which are NEVER until they are set. A unit is a gang, or one Pod of any other job.


@cython.final
cdef class Log:
    """``log_FA`` has F fields by A attempts, of which ``count`` are in use. A Pod's wait reason is a number of ``causes``."""

    cdef object log_FA
    cdef int64_t *values  # its memory
    cdef Py_ssize_t capacity         # the attempts that it has room for
    cdef Py_ssize_t count            # the attempts so far
    cdef Py_ssize_t completed_count  # those that have done all their work
    cdef Plan plan               # the nodes and the settings
    cdef dict causes             # the text of each wait reason -> its number, in the order of their first use
    cdef int32_t *cause_numbers  # caches the results of ``cause_number``; 0 where none is known

    def __cinit__(self, Plan plan, Memory memory, Py_ssize_t pod_count):
        self.plan = plan
        self.resize(pod_count)
        self.causes = {"": 0}
        # The cache has an entry for each pair of arguments of ``cause_number``. ``allowed_MB`` lists the allowed nodes of each mask.
        cdef size_t mask_count = plan.allowed_MB.shape[0]
        cdef size_t reason_set_count = 1 << REASONS_MAX
        self.cause_numbers = <int32_t *> memory.zeroed(mask_count * reason_set_count * sizeof(int32_t))

    cdef inline int add(self, Unit *unit, int64_t now_ns) except -1 nogil:
        """Give each Pod of a new unit an attempt. Its POD field is the Pod's index in the trace."""
        cdef Py_ssize_t member, field
        unit.number = self.count
        if self.count + unit.size > self.capacity:
            self.resize(self.count + self.count // 4 + unit.size)
        self.count += unit.size
        # The compiler would read ``self.capacity`` again after each write to the log, which might change it for all that it knows.
        cdef Py_ssize_t stride = self.capacity
        cdef int64_t *attempt
        for member in range(unit.size):
            attempt = self.values + unit.number + member
            for field in range(FIELD_COUNT):
                attempt[field * stride] = NEVER
            attempt[POD * stride] = unit.pod + member
            attempt[CREATED_NS * stride] = now_ns
            attempt[STATE * stride] = UNSCHEDULED
            attempt[WAIT_REASON * stride] = 0

    cdef int resize(self, Py_ssize_t capacity) except -1 with gil:
        longer = empty((FIELD_COUNT, capacity), INT64)
        if self.count:
            longer[:, : self.capacity] = self.log_FA
        self.log_FA = longer
        self.capacity = capacity
        self.values = <int64_t *> memory_of(longer, FIELD_COUNT * capacity * sizeof(int64_t))

    cdef inline int64_t *entries(self, Py_ssize_t number, int field) noexcept nogil:
        """Return a pointer to one field of an attempt. The same field of the next attempts follows it."""
        require(0 <= number < self.count, "the log has no such attempt")
        return self.values + field * self.capacity + number

    cdef inline void write(self, const Unit *unit, int field, int64_t value) noexcept nogil:
        """Set a field for all Pods of a unit."""
        cdef int64_t *values = self.entries(unit.number, field)
        cdef Py_ssize_t member
        values[0] = value
        for member in range(1, unit.size):
            values[member] = value

    cdef int32_t cause_number(self, int64_t mask, int reasons) except -1 nogil:
        """Return the number of a Pod's wait reason.

        ``mask`` identifies the nodes that its selectors and tolerations allow. ``reasons`` has a bit for each thing that one of them lacks.
        """
        cdef int32_t *number = &self.cause_numbers[mask << REASONS_MAX | reasons]
        if not number[0]:
            with gil:
                number[0] = self.causes.setdefault(self.plan.cause_of(mask, reasons), len(self.causes))
        return number[0]

    cdef void add_running_times(self, int64_t *running_ns_P, int64_t now_ns) noexcept:
        """Add to each Pod how long its attempts have run. One that starts and ends in the same instant is never ready.

        ``running_ns_P`` has an entry for each Pod of the trace.
        """
        cdef Py_ssize_t number
        cdef int64_t ready_ns, ended_ns
        for number in range(self.count):
            ready_ns = self.entries(number, READY_NS)[0]
            ended_ns = self.entries(number, ENDED_NS)[0]
            if ready_ns != NEVER:
                running_ns_P[self.entries(number, POD)[0]] += (now_ns if ended_ns == NEVER else ended_ns) - ready_ns
