"""The binary heap of the scheduler's active and back-off queues.

The reference implementation is in tests/property/scheduler/test_scheduler_queue.py.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.object cimport PyObject, PyTypeObject, traverseproc, visitproc
from cpython.ref cimport Py_XDECREF, Py_XINCREF
from libc.stdint cimport int64_t

from kubesim._core.scheduler.waiting cimport Ordering, QueuedPod

cdef enum:
    INITIAL_CAPACITY = 16  # shrinks to 1


@cython.final
cdef class PodHeap:
    """A min-heap of queued Pods with lazy deletion. Operations are O(log n), amortized.

    Each queued Pod has a sequence number, its ``ticket``, which ``push`` copies into the heap item. To remove a Pod, the queue changes the
    Pod's ticket. The item no longer matches and is *stale*: it is dropped when it reaches the top.

    Pods are ordered by the end of their back-off, then by ``ordering.sort_key`` (a custom QueueSort plugin) if that is set, and otherwise
    by descending priority and the time at which they were queued. The ticket breaks ties.
    """

    def __init__(self, Ordering ordering not None):
        self.ordering = ordering

    def __dealloc__(self):
        cdef Py_ssize_t index
        for index in range(self.size):
            release(self.items[index])
        PyMem_Free(self.items)

    def pods(self):
        """Return the Pods in the heap, in no particular order. O(n)."""
        cdef Py_ssize_t index
        return [<QueuedPod> self.items[index].pod for index in range(self.size) if is_current(&self.items[index])]

    cdef int push(self, QueuedPod queued, int64_t backoff_until_ns) except -1:
        """Add a Pod. ``backoff_until_ns`` is 0 in the active queue."""
        cdef Item item = Item(
            backoff_until_ns=backoff_until_ns, key=NULL, negated_priority=0, timestamp_ns=0, ticket=queued.ticket, pod=<PyObject *> queued
        )
        key = None
        if self.ordering.sort_key is None:
            item.negated_priority, item.timestamp_ns = -queued.info.facts.priority, queued.timestamp_ns
        else:
            key = self.ordering.sort_key(queued.info, queued.timestamp_ns)
        if self.size == self.capacity:
            grow(self)
        item.key = <PyObject *> key
        Py_XINCREF(item.key)
        Py_XINCREF(item.pod)
        cdef Py_ssize_t position = self.size
        self.items[position] = item
        self.size += 1
        while position and precedes(&self.items[position], &self.items[(position - 1) // 2]):
            swap(self.items, position, (position - 1) // 2)
            position = (position - 1) // 2
        return 0

    cdef QueuedPod first(self):
        """Drop stale items from the top, and return the first Pod or None. The Pod's item is then ``items[0]``."""
        while self.size:
            if is_current(self.items):
                return <QueuedPod> self.items[0].pod
            self.drop_first()
        return None

    cdef int drop_first(self) except -1:
        cdef Item first = self.items[0]
        cdef Py_ssize_t position = 0, child = 1
        self.size -= 1
        self.items[0] = self.items[self.size]
        release(first)
        while child < self.size:
            if child + 1 < self.size and precedes(&self.items[child + 1], &self.items[child]):
                child += 1  # the right child is the smaller one
            if not precedes(&self.items[child], &self.items[position]):
                break
            swap(self.items, position, child)
            position, child = child, 2 * child + 1
        return 0


cdef int visit_references(PyObject *heap, visitproc visit, void *argument) except -1:
    """Show the garbage collector the references in ``items`` too. Cython shows it only attributes, and a Pod may refer to its scheduler."""
    cdef Item *items = (<PodHeap> heap).items
    cdef int result = visit_attributes(heap, visit, argument)
    cdef Py_ssize_t index
    for index in range((<PodHeap> heap).size):
        result = result or visit(items[index].key, argument) or visit(items[index].pod, argument)
    return result


cdef traverseproc visit_attributes = (<PyTypeObject *> PodHeap).tp_traverse
(<PyTypeObject *> PodHeap).tp_traverse = visit_references


cdef int grow(PodHeap heap) except -1:
    cdef Py_ssize_t capacity = max(2 * heap.capacity, <Py_ssize_t> INITIAL_CAPACITY)
    cdef Item *items = <Item *> PyMem_Realloc(heap.items, capacity * sizeof(Item))
    if not items:
        raise MemoryError()
    heap.items, heap.capacity = items, capacity
    return 0


cdef inline void release(Item item) noexcept:
    Py_XDECREF(item.key)
    Py_XDECREF(item.pod)


cdef inline bint is_current(const Item *item) noexcept:
    return (<QueuedPod> item.pod).ticket == item.ticket


cdef inline void swap(Item *items, Py_ssize_t one, Py_ssize_t other) noexcept:
    items[one], items[other] = items[other], items[one]


cdef inline bint precedes(const Item *one, const Item *other) except -1:
    if one.backoff_until_ns != other.backoff_until_ns:
        return one.backoff_until_ns < other.backoff_until_ns
    if one.key != other.key and <object> one.key != <object> other.key:
        return bool(<object> one.key < <object> other.key)
    if one.negated_priority != other.negated_priority:
        return one.negated_priority < other.negated_priority
    if one.timestamp_ns != other.timestamp_ns:
        return one.timestamp_ns < other.timestamp_ns
    return one.ticket < other.ticket
