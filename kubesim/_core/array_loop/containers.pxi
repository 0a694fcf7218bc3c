# The array loop's lists and heaps, which need no GIL, and the items that they hold. A ``Unit`` is a gang or a single Pod.
#
# A ``Fifo`` or a ``Heap`` is a field of its owner, which frees its ``buffer``. It starts as zeros, and holds items of one type only.
# Cython compiles a function with an argument of a fused type once for each of those types.

cdef extern from *:
    uint64_t row_bit(size_t row) noexcept nogil  # of row_sets.h
    int lowest_bit "__builtin_ctzll"(unsigned long long) noexcept nogil
    int leading_zeros "__builtin_clzll"(unsigned long long) noexcept nogil


# ---- first-in, first-out lists ---------------------------------------------------------------------------------------------------


cdef struct Event:  # something to do at the present time
    int action  # such as ARRIVE
    Unit *unit  # the unit that has ended, for NOTIFY
    uint64_t sequence  # that of the kernel's newest event when this one was scheduled


cdef struct Write:  # a change to the Pods of a unit, which the watch has yet to deliver
    int change  # such as CREATED
    Unit *unit


cdef struct Report:  # a status that a kubelet has yet to write
    int64_t number  # a copy of ``unit.number``. If the two differ, the unit's record was freed meanwhile
    Unit *unit


cdef struct Resubmission:  # a preempted Pod that will be created again
    int64_t time_ns  # when that is due
    Py_ssize_t pod   # its index in the trace


cdef struct JobEnd:  # an end that the caller of a run has yet to receive
    Py_ssize_t job


cdef struct WaitingEntry:  # an unschedulable unit in the scheduling queue
    int64_t flush_ns   # when it is retried without an event
    int64_t failed_ns  # when it last failed
    Py_ssize_t further_count  # the further entries that upstream's queue would have for a gang: one for each refused member
    Unit *unit


cdef struct Victim:  # a Pod that a preemption will evict
    Unit *pod


cdef struct Eviction:  # a victim that the trial of a gang has taken off its row
    Unit *victim
    Unit *preemptor  # the member that needs its room


cdef struct Placement:  # the node of one Pod of a gang, which is not bound yet
    Py_ssize_t row
    uint32_t devices  # its GPUs, as bits


ctypedef fused FifoItem:
    Event
    Write
    Report
    Resubmission
    JobEnd
    WaitingEntry
    Victim
    Eviction
    Placement


cdef struct Fifo:
    Py_ssize_t count
    void *first       # the items follow one another from here
    void *buffer      # the allocation, whose front is unused after items were taken
    void *buffer_end  # the first byte after the allocation


cdef inline int append(Fifo *fifo, FifoItem item) except -1 nogil:
    if <void *> (<FifoItem *> fifo.first + fifo.count) == fifo.buffer_end:
        make_room(fifo, sizeof(item))
    cdef FifoItem *last = <FifoItem *> fifo.first + fifo.count
    fifo.count += 1
    last[0] = item


cdef inline void take(Fifo *fifo, FifoItem *item) noexcept nogil:
    """Move the first item to ``item``."""
    require(fifo.count > 0, "an item is taken from an empty list")
    cdef FifoItem *first = <FifoItem *> fifo.first
    item[0] = first[0]
    fifo.count -= 1
    fifo.first = <void *> (first + 1) if fifo.count else fifo.buffer


cdef int make_room(Fifo *fifo, size_t item_bytes) except -1 nogil:
    """Move the items to the front of a buffer in which they take less than half."""
    cdef size_t buffer_bytes = (2 * fifo.count + 8) * item_bytes
    if fifo.count:
        memmove(fifo.buffer, fifo.first, fifo.count * item_bytes)
    fifo.first = fifo.buffer  # keeps the list valid if the next line fails
    fifo.buffer = resized(fifo.buffer, buffer_bytes)
    fifo.first = fifo.buffer
    fifo.buffer_end = <char *> fifo.buffer + buffer_bytes


cdef void *resized(void *buffer, size_t size) except NULL nogil:
    buffer = PyMem_RawRealloc(buffer, size)
    if buffer == NULL:
        with gil:
            raise MemoryError
    return buffer


# ---- binary heaps ----------------------------------------------------------------------------------------------------------------


cdef struct Exit:  # the timer of a running unit
    int64_t time_ns
    int64_t serial  # the timer is cancelled unless this equals the unit's ``exit_serial``
    Unit *unit


cdef struct QueuedEntry:  # a unit in the active or the back-off part of the scheduling queue
    int64_t sort_key   # sorts by the end of the back-off, and then by descending priority
    int64_t queued_ns  # when it was created or last failed
    int64_t serial     # breaks ties
    Unit *unit


ctypedef fused HeapItem:
    Exit
    QueuedEntry


cdef struct Heap:
    Py_ssize_t count
    Py_ssize_t capacity
    void *buffer  # the items, of which the first is the smallest


cdef inline bint precedes(HeapItem *one, HeapItem *other) noexcept nogil:
    if HeapItem is Exit:
        if one.time_ns != other.time_ns:
            return one.time_ns < other.time_ns
    else:
        if one.sort_key != other.sort_key:
            return one.sort_key < other.sort_key
        if one.queued_ns != other.queued_ns:
            return one.queued_ns < other.queued_ns
    return one.serial < other.serial


cdef inline int push(Heap *heap, HeapItem item) except -1 nogil:
    if heap.count == heap.capacity:
        heap.buffer = resized(heap.buffer, (2 * heap.count + 8) * sizeof(item))
        heap.capacity = 2 * heap.count + 8
    heap.count += 1
    fill_gap(<HeapItem *> heap.buffer, heap.count - 1, &item)


cdef inline void pop(Heap *heap, HeapItem *item) noexcept nogil:
    """Move the smallest item to ``item``. Its gap sinks to the bottom, since the last item, which fills it, usually belongs there."""
    require(heap.count > 0, "an item is taken from an empty heap")
    cdef HeapItem *items = <HeapItem *> heap.buffer
    cdef Py_ssize_t last = heap.count - 1
    cdef HeapItem last_item = items[last]
    cdef Py_ssize_t gap = 0
    cdef Py_ssize_t child = 1
    item[0] = items[0]
    while child < last:
        # A large heap does not fit in the processor's cache, so fetch the eight items that are two levels below the children.
        prefetch(&items[4 * child + 3])
        prefetch(&items[4 * child + 6])
        prefetch(&items[4 * child + 9])
        child += precedes(&items[child + 1], &items[child])  # the smaller child, which may be the last item itself
        items[gap] = items[child]
        gap = child
        child = 2 * gap + 1
    if gap != last:
        fill_gap(items, gap, &last_item)
    heap.count = last


cdef inline void fill_gap(HeapItem *items, Py_ssize_t gap, HeapItem *item) noexcept nogil:
    """Put an item into a gap at the bottom of a heap. The gap first rises past the larger items above it."""
    cdef Py_ssize_t parent
    while gap:
        parent = (gap - 1) >> 1
        if not precedes(item, &items[parent]):
            break
        items[gap] = items[parent]
        gap = parent
    items[gap] = item[0]


# ---- sets of rows (nodes), with a bit for each. _core/scheduler/row_sets.h has the other operations -------------------------------


cdef uint8_t BITS_AS_BYTES[256][8]  # 0b110 has the bytes 0, 1, 1, 0, 0, 0, 0, 0
BITS_AS_BYTES = [[number >> bit & 1 for bit in range(8)] for number in range(256)]


cdef inline void unpack_rows(uint8_t *flags_N, const uint64_t *rows_B, size_t row_count) noexcept nogil:
    """Write a byte for each row, which says whether it is in a set. ``flags_N`` must have room for a multiple of 8 rows."""
    cdef size_t row
    for row in range(0, row_count, 8):
        memcpy(flags_N + row, BITS_AS_BYTES[rows_B[row // BLOCK_ROWS] >> row % BLOCK_ROWS & 0xFF], 8)


cdef inline bint is_one_row(uint64_t rows) noexcept nogil:
    return rows != 0 and not rows & (rows - 1)


cdef inline Py_ssize_t take_row(uint64_t *rows, Py_ssize_t block) noexcept nogil:
    """Remove the first row from ``rows``, the bits of one block of 64 rows, and return it. For 0b110 in block 1, that is row 65."""
    require(rows[0] != 0, "a row is taken from an empty set")
    cdef int bit = lowest_bit(rows[0])
    rows[0] &= rows[0] - 1
    return block * BLOCK_ROWS + bit
