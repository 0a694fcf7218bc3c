"""The event queue of a simulation. An event is a function call that is scheduled for a virtual time.

Events run in the order of ``(time_ns, priority, sequence)``. Sequence numbers follow the order of insertion, so no two events are equal.
The queue reads no clock: its caller decides up to which time events are due. An event with a priority of at least ``PRIORITY_BACKGROUND``
is a background event, such as a periodic timer. A simulation in which only background events are left counts as idle.

The queue is a 4-ary heap of C records that point into a table of slots. A slot's function and arguments are ``calls[2 * slot]`` and
``calls[2 * slot + 1]``; ``calls`` is a Python list, so that the garbage collector finds cycles through them. Cancelling frees the slot at
once and leaves a stale heap entry, which is dropped when it reaches the top or when stale entries are the majority. The handle that
identifies an event includes its sequence number, so an old handle cannot cancel a later event in the same slot.

The reference implementation, a ``heapq`` of tuples, is in ``tests/kernel/reference_agenda.py``. In error messages, the queue
is called the "agenda", and background events are called "standing".
"""

from cpython.exc cimport PyErr_CheckSignals
from cpython.long cimport PyLong_AsLongLongAndOverflow, PyLong_CheckExact
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.number cimport PyNumber_Index
from cpython.object cimport PyCallable_Check, PyObject
from libc.stdint cimport INT64_MAX, UINT64_MAX, int32_t, int64_t, uint32_t, uint64_t

from kubesim._core.kernel.times cimport saturating_add

cdef extern from *:
    """
    /* The finaliser of splitmix64: a bijection, so distinct sequence numbers stay distinct. In C because it wraps around on purpose. */
    static inline uint64_t kubesim_scramble(uint64_t value) {
        value = (value ^ (value >> 30)) * 0xBF58476D1CE4E5B9u;
        value = (value ^ (value >> 27)) * 0x94D049BB133111EBu;
        return value ^ (value >> 31);
    }
    """
    uint64_t kubesim_scramble(uint64_t value) noexcept nogil

cdef enum:
    SLOT_BITS = 24              # a handle is sequence << SLOT_BITS | slot
    ARITY_SHIFT = 2             # a heap node has 1 << ARITY_SHIFT children
    REBUILD_STALE_MIN = 64      # fewer stale entries are not worth a rebuild; shrinks to 1
    BACKGROUND_PRIORITY_MIN = 1000
    SIGNAL_INTERVAL = 1024      # check for signals (Ctrl-C) after this many events, because compiled callbacks never check

cdef uint64_t SLOT_MASK = (<uint64_t>1 << SLOT_BITS) - 1
cdef uint64_t SEQUENCE_MAX = (<uint64_t>1 << (63 - SLOT_BITS)) - 1
cdef uint64_t NO_FREE_SLOT = UINT64_MAX

PENDING_MAX = 1 << SLOT_BITS    # events pending at one time
PRIORITY_BACKGROUND = BACKGROUND_PRIORITY_MIN
TIME_NS_MAX = INT64_MAX


cdef inline int64_t nanoseconds(object value) except? -1:
    # Convert an integer, saturating at 64 bits. A float raises TypeError, whereas Cython's conversion would silently truncate it.
    cdef int overflow = 0
    cdef int64_t result = PyLong_AsLongLongAndOverflow(value if PyLong_CheckExact(value) else PyNumber_Index(value), &overflow)
    return overflow * INT64_MAX if overflow else result


def time_after(time_ns, span_ns):
    """Return the time ``span_ns`` after ``time_ns``, or TIME_NS_MAX if that is earlier. A negative span counts as 0."""
    return saturating_add(nanoseconds(time_ns), max(nanoseconds(span_ns), 0))


cdef inline bint runs_before(Entry* a, Entry* b) noexcept nogil:
    if a.time_ns != b.time_ns:
        return a.time_ns < b.time_ns
    if a.priority != b.priority:
        return a.priority < b.priority
    return a.tie_breaker < b.tie_breaker


cdef inline void sift_up(Entry* heap, size_t index) noexcept nogil:
    cdef Entry moving = heap[index]
    cdef size_t parent
    while index > 0:
        parent = (index - 1) >> ARITY_SHIFT
        if not runs_before(&moving, &heap[parent]):
            break
        heap[index] = heap[parent]
        index = parent
    heap[index] = moving


cdef inline void sift_down(Entry* heap, size_t count, size_t index) noexcept nogil:
    cdef Entry moving = heap[index]
    cdef size_t child, last, best
    while True:
        child = (index << ARITY_SHIFT) + 1
        if child >= count:
            break
        last = child + 4 if child + 4 < count else count
        best = child
        child += 1
        while child < last:
            if runs_before(&heap[child], &heap[best]):
                best = child
            child += 1
        if not runs_before(&heap[best], &moving):
            break
        heap[index] = heap[best]
        index = best
    heap[index] = moving


cdef inline uint64_t tie_breaker_of(EventQueue queue, uint64_t sequence) noexcept:
    # Return the key that orders an event among those with equal time and priority.
    return sequence if queue.shuffle_seed == 0 else kubesim_scramble(sequence ^ kubesim_scramble(queue.shuffle_seed))


cdef inline bint is_live(EventQueue queue, Entry* entry) noexcept:
    # Return whether a heap entry is still pending, which means that its slot was neither freed nor reused.
    cdef uint64_t sequence = queue.slots[entry.slot].sequence
    return sequence != 0 and tie_breaker_of(queue, sequence) == entry.tie_breaker


cdef inline void pop(EventQueue queue) noexcept:
    queue.heap_count -= 1
    if queue.heap_count:
        queue.heap[0] = queue.heap[queue.heap_count]
        sift_down(queue.heap, queue.heap_count, 0)


cdef inline bint drop_cancelled(EventQueue queue) noexcept:
    # Pop cancelled entries from the top of the heap. Return whether a live entry is left.
    while queue.heap_count and not is_live(queue, &queue.heap[0]):
        pop(queue)
    return queue.heap_count != 0


cdef void rebuild(EventQueue queue) noexcept:
    # Keep the live entries and make them a heap again, bottom up: O(n).
    cdef size_t index, kept = 0
    for index in range(queue.heap_count):
        if is_live(queue, &queue.heap[index]):
            queue.heap[kept] = queue.heap[index]
            kept += 1
    queue.heap_count = kept
    if kept > 1:
        index = ((kept - 2) >> ARITY_SHIFT) + 1
        while index:
            index -= 1
            sift_down(queue.heap, kept, index)


cdef inline int release_slot(EventQueue queue, uint64_t index) except -1:
    # Free a slot. The caller must keep references to its function and arguments, because deallocating them here could run any code.
    # While a slot is in use, ``next_free`` is 1 for a background event and 0 for any other.
    queue.background_count -= <int64_t>queue.slots[index].next_free
    queue.slots[index].sequence = 0
    queue.slots[index].next_free = queue.free_head
    queue.free_head = index
    queue.pending_count -= 1
    queue.calls[2 * index] = None
    queue.calls[2 * index + 1] = None
    return 0


cdef int grow_heap(EventQueue queue) except -1:
    cdef size_t capacity = 2 * queue.heap_capacity if queue.heap_capacity else 64
    cdef void* memory = PyMem_Realloc(queue.heap, capacity * sizeof(Entry))
    if memory == NULL:
        raise MemoryError(f"no memory for {capacity} events")
    queue.heap = <Entry*>memory
    queue.heap_capacity = capacity
    return 0


cdef int grow_slots(EventQueue queue) except -1:
    cdef size_t capacity = 2 * queue.slot_capacity if queue.slot_capacity else 64
    cdef void* memory
    if queue.slot_capacity > SLOT_MASK:
        raise OverflowError(f"{queue.pending_count} events are pending; expected at most {PENDING_MAX}")
    memory = PyMem_Realloc(queue.slots, capacity * sizeof(Slot))
    if memory == NULL:
        raise MemoryError(f"no memory for {capacity} events")
    queue.slots = <Slot*>memory
    queue.slot_capacity = capacity
    return 0


cdef inline int64_t take_slot(EventQueue queue, object function, tuple arguments) except -1:
    # Put a call into a free slot, or into a new one.
    cdef uint64_t index = queue.free_head
    if index != NO_FREE_SLOT:
        queue.free_head = queue.slots[index].next_free
        queue.calls[2 * index] = function
        queue.calls[2 * index + 1] = arguments
        return <int64_t>index
    index = queue.slot_count
    if index == queue.slot_capacity:
        grow_slots(queue)
    queue.calls.append(function)
    queue.calls.append(arguments)
    queue.slot_count += 1
    return <int64_t>index


cdef class EventQueue:
    """A queue of calls, ordered by their time in integer nanoseconds.

    ``start_ns`` is the first ``now_ns``. With a ``shuffle_seed`` other than 0, events of equal time and priority run in an order drawn from
    that seed, and not in the order of insertion.

    >>> queue = EventQueue()
    >>> handle = queue.schedule(10, 0, print, ("ten",))
    >>> queue.next_time()
    10
    >>> queue.run_due(20)
    ten
    1
    >>> queue.now_ns, queue.pending_count, queue.cancel(handle)
    (20, 0, False)
    """

    def __cinit__(self, int64_t start_ns=0, uint64_t shuffle_seed=0):
        if start_ns < 0:
            raise ValueError(f"start_ns is {start_ns}; expected a time of at least 0")
        self.calls = []
        self.free_head = NO_FREE_SLOT
        self.shuffle_seed = shuffle_seed
        self.now_ns = start_ns

    def __dealloc__(self):
        PyMem_Free(self.heap)
        PyMem_Free(self.slots)

    # -- schedule and cancel

    def schedule(self, time_ns, int32_t priority, function, tuple arguments not None):
        """Schedule ``function(*arguments)`` for ``time_ns``, and return a positive handle for ``cancel``. O(log n).

        Among events of equal time, lower priorities run first. A time in the past means now, as with Go's timers. A time beyond 64 bits,
        such as a deadline of centuries, becomes TIME_NS_MAX. Raises TypeError if ``function`` is not callable or the time is not an
        integer, and OverflowError if more than PENDING_MAX events would be pending.
        """
        return self.insert(nanoseconds(time_ns), priority, function, arguments)

    def at(self, time_ns, function, *arguments, int32_t priority=0):
        """Call ``function(*arguments)`` at ``time_ns`` (now, if that is past). Returns a handle above 0."""
        return self.insert(nanoseconds(time_ns), priority, function, arguments)

    def after(self, delay_ns, function, *arguments, int32_t priority=0):
        """Call ``function(*arguments)`` in ``delay_ns`` (now, if that is negative). Returns a handle above 0."""
        cdef int64_t delay = nanoseconds(delay_ns)
        return self.insert(saturating_add(self.now_ns, max(delay, 0)), priority, function, arguments)

    def soon(self, function, *arguments, int32_t priority=0):
        """Call ``function(*arguments)`` now, after what is already due now at this priority. Returns a handle above 0."""
        return self.insert(self.now_ns, priority, function, arguments)

    cdef int64_t insert(self, int64_t time_ns, int32_t priority, object function, tuple arguments) except -1:
        cdef uint64_t index
        cdef Entry* entry
        if not PyCallable_Check(function):
            raise TypeError(f"expected something to call, got {function!r}")
        if self.sequence >= SEQUENCE_MAX:
            raise OverflowError(f"more than {SEQUENCE_MAX} events were scheduled")
        if self.heap_count == self.heap_capacity:
            grow_heap(self)
        index = <uint64_t>take_slot(self, function, arguments)
        self.sequence += 1
        self.slots[index].sequence = self.sequence
        self.slots[index].next_free = 1 if priority >= BACKGROUND_PRIORITY_MIN else 0  # in a used slot, this field flags a background event
        self.background_count += priority >= BACKGROUND_PRIORITY_MIN
        entry = &self.heap[self.heap_count]
        entry.time_ns = time_ns if time_ns > self.now_ns else self.now_ns
        entry.tie_breaker = tie_breaker_of(self, self.sequence)
        entry.priority = priority
        entry.slot = <uint32_t>index
        self.heap_count += 1
        self.pending_count += 1
        sift_up(self.heap, self.heap_count - 1)
        return <int64_t>(self.sequence << SLOT_BITS | index)

    def cancel(self, int64_t handle):
        """Cancel a call and drop its references. Returns False if it has run, was cancelled or is unknown. O(1)."""
        cdef uint64_t index = <uint64_t>handle & SLOT_MASK
        cdef uint64_t sequence = <uint64_t>handle >> SLOT_BITS
        if handle <= 0 or sequence == 0 or index >= self.slot_count or self.slots[index].sequence != sequence:
            return False
        # These locals keep the call alive until the queue is consistent again: deallocating it can run code that uses the queue.
        function = self.calls[2 * index]
        arguments = self.calls[2 * index + 1]
        release_slot(self, index)
        self.cancelled_count += 1
        if <int64_t>self.heap_count > 2 * self.pending_count + REBUILD_STALE_MIN:
            rebuild(self)
        return True

    def pending_calls(self, function):
        """Return (time, handle, arguments) for each pending call of ``function``, by time and then in the order of insertion. O(n)."""
        cdef size_t index
        cdef Entry* entry
        cdef list found = []
        for index in range(self.heap_count):
            entry = &self.heap[index]
            if is_live(self, entry) and self.calls[2 * entry.slot] is function:
                handle = self.slots[entry.slot].sequence << SLOT_BITS | entry.slot
                found.append((entry.time_ns, handle, self.calls[2 * entry.slot + 1]))
        return sorted(found)

    # -- dispatch

    def next_time(self):
        """Return the time of the next event in ns, -1 when there is none. Amortised O(log n)."""
        return self.heap[0].time_ns if drop_cancelled(self) else -1

    def run_due(self, time_ns, int64_t event_max=-1):
        """Run all events that are due by ``time_ns``, including those scheduled meanwhile, and advance ``now_ns`` to that time.

        During a call, ``now_ns`` is the time of its event. The method returns early after ``event_max`` events (-1: no limit) or after
        ``stop()``; if due events remain, ``now_ns`` stays at the last event. Returns the number of events that ran. If a call raises, the
        exception propagates, that event counts as dispatched, and the other events stay pending.
        """
        cdef int64_t until_ns = nanoseconds(time_ns)
        cdef int64_t count = self.dispatch(until_ns, event_max, until_idle=False)
        if not (drop_cancelled(self) and self.heap[0].time_ns <= until_ns) and until_ns > self.now_ns:
            self.now_ns = until_ns
        return count

    def drain(self, time_ns=INT64_MAX, int64_t event_max=-1, bint until_idle=False):
        """Run events as ``run_due`` does, but leave ``now_ns`` at the time of the last event. Returns the number of events that ran.

        With ``until_idle``, also return when only background events are left and none of them is due at the current time.
        """
        return self.dispatch(nanoseconds(time_ns), event_max, until_idle)

    @property
    def is_idle(self):
        """Whether the simulation is idle: only background events are left. O(1)."""
        return self.pending_count == self.background_count

    def stop(self):
        """Make ``run_due`` or ``drain`` return after the current event. They run no more events until ``stopped()`` clears the request."""
        self.stop_requested = True

    def stopped(self):
        """Return whether ``stop()`` was called, and clear that request."""
        cdef bint requested = self.stop_requested
        self.stop_requested = False
        return requested

    cdef int64_t dispatch(self, int64_t time_ns, int64_t event_max, bint until_idle) except -1:
        cdef int64_t count = 0
        cdef uint64_t index
        if self.is_running:
            raise RuntimeError("the agenda is running: a call may not run it again")
        self.is_running = True
        try:
            while count != event_max and not self.stop_requested and drop_cancelled(self) and self.heap[0].time_ns <= time_ns:
                if until_idle and self.pending_count == self.background_count and self.heap[0].time_ns > self.now_ns:
                    break
                self.now_ns = self.heap[0].time_ns
                index = self.heap[0].slot
                function = self.calls[2 * index]
                arguments = self.calls[2 * index + 1]
                pop(self)
                release_slot(self, index)
                self.dispatched_count += 1
                count += 1
                if isinstance(function, Wakeup):
                    (<Wakeup>function).run()
                else:
                    function(*<tuple>arguments)
                if count % SIGNAL_INTERVAL == 0:
                    PyErr_CheckSignals()
                    self.note_burst(SIGNAL_INTERVAL, function, arguments)
        except BaseException as error:
            self.note_failure(error)
            raise
        finally:
            self.is_running = False
        return count

    def note_burst(self, count, function, arguments):
        """Called after each ``count`` events of one run, with the last of them. Subclasses override this."""

    def note_failure(self, error):
        """Called with an exception that ends a run, before it propagates. Subclasses override this."""

    def check(self):
        """Verify every invariant; raises AssertionError with the state. O(n)."""
        cdef size_t index, live = 0, free_count = 0, background = 0
        cdef uint64_t free_slot = self.free_head
        for index in range(1, self.heap_count):
            assert not runs_before(&self.heap[index], &self.heap[(index - 1) >> ARITY_SHIFT]), f"heap order is broken at {index}"
        for index in range(self.heap_count):
            if is_live(self, &self.heap[index]):
                live += 1
                background += self.heap[index].priority >= BACKGROUND_PRIORITY_MIN
                assert self.heap[index].time_ns >= self.now_ns, f"an event at {self.heap[index].time_ns} is before now, {self.now_ns}"
        assert <int64_t>live == self.pending_count, f"{live} live entries, {self.pending_count} pending"
        assert <int64_t>background == self.background_count, f"{background} standing entries, {self.background_count} counted"
        assert self.heap_count <= 2 * live + REBUILD_STALE_MIN, f"{self.heap_count} entries for {live} pending events"
        assert <size_t>len(self.calls) == 2 * self.slot_count, f"{len(self.calls)} references for {self.slot_count} slots"
        while free_slot != NO_FREE_SLOT:
            assert free_slot < self.slot_count and free_count < self.slot_count, f"the free list is broken at {free_slot}"
            assert self.slots[free_slot].sequence == 0, f"free slot {free_slot} has event {self.slots[free_slot].sequence}"
            assert self.calls[2 * free_slot] is None and self.calls[2 * free_slot + 1] is None, f"free slot {free_slot} holds a call"
            free_count += 1
            free_slot = self.slots[free_slot].next_free
        assert free_count + live == self.slot_count, f"{free_count} free and {live} live of {self.slot_count} slots"
        assert self.sequence == <uint64_t>(self.pending_count + self.dispatched_count + self.cancelled_count), "an event was lost"


cdef class Wakeup:
    """Coalesces notifications: ``function()`` is called once, ``delay_ns`` after the first of any number of ``set()`` calls.

    ``kernel`` is the event loop that makes the call: an ``EventQueue``, or another object with its ``after`` and ``cancel`` methods.

    >>> queue = EventQueue()
    >>> wakeup = Wakeup(queue, lambda: print("awake"))
    >>> wakeup.set(); wakeup.set()
    >>> queue.drain()
    awake
    1

    The reference implementation is in ``tests/kernel/reference_wake.py``.
    """

    def __init__(self, kernel, function not None, int64_t delay_ns=0, int32_t priority=0):
        # If the kernel is an event queue that does not override ``after``, insert into it directly. Any other kernel, such as the clock
        # of a simulated host, is called through its Python methods.
        self.queue = <EventQueue>kernel if isinstance(kernel, EventQueue) and type(kernel).after is EventQueue.after else None
        self.after = kernel.after
        self.cancel_call = kernel.cancel
        self.handle = 0
        self.function = function
        self.delay_ns = delay_ns
        self.priority = priority

    @property
    def is_set(self):
        """Whether a call is pending."""
        return self.handle != 0

    cpdef set(self):
        """Schedule the call, unless it is pending. O(log n) the first time, then O(1)."""
        cdef int64_t delay
        if self.handle:
            return
        if self.queue is None:
            self.handle = self.after(self.delay_ns, self, priority=self.priority)
            return
        delay = self.delay_ns if self.delay_ns > 0 else 0
        if delay > INT64_MAX - self.queue.now_ns:
            raise OverflowError(f"delay_ns is {delay}; expected at most {INT64_MAX - self.queue.now_ns} at time {self.queue.now_ns}")
        self.handle = self.queue.insert(self.queue.now_ns + delay, self.priority, self, ())

    def cancel(self):
        """Cancel the pending call, if there is one."""
        if self.handle:
            self.cancel_call(self.handle)
            self.handle = 0

    def fire(self):
        """Call the function now."""
        self.run()

    def __call__(self):
        self.run()

    cdef int run(self) except -1:
        # Cleared first, so that the function can call set() again.
        self.handle = 0
        self.function()
        return 0
