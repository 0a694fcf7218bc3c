"""The copies of nodes and Pods that user code reads. Each behaves like a new deep copy, but most are recycled.

A copy is handed out again if nothing else refers to any of its dicts and lists, and none of these has changed. No program can tell it from
a new one; ``zip`` recycles its tuples by the same rule. The test takes a few comparisons for each container, since CPython gives a dict a
new version at each change. Python 3.14 has no such version, so there every copy is new.

The reference implementation is ``copy``; tests/scheduler/test_copies.py compares them.
"""

cimport cython
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.object cimport PyObject
from libc.stdint cimport uint64_t, uintptr_t

from kubesim._core.scheduler.pods cimport PodInfo

from kubesim._core.api.trees import copy

cdef extern from "Python.h":
    """
    #define HAS_DICT_VERSIONS (PY_VERSION_HEX < 0x030E0000)
    #pragma GCC diagnostic push
    #pragma GCC diagnostic ignored "-Wdeprecated-declarations"
    static inline uint64_t dict_version(PyObject *dict) {
    #if HAS_DICT_VERSIONS
        return ((PyDictObject *) dict)->ma_version_tag;
    #else
        return 0;
    #endif
    }
    #pragma GCC diagnostic pop
    """
    bint HAS_DICT_VERSIONS
    uint64_t dict_version(PyObject *dict)
    Py_ssize_t Py_REFCNT(PyObject *value)
    bint PyDict_CheckExact(PyObject *value)
    void prefetch "__builtin_prefetch"(const void *address) noexcept


@cython.final
cdef class Copy:
    """One copy of ``original``, with a record of how it was made."""

    cdef object original
    cdef list containers  # its dicts and lists, the outermost first
    # For each container in turn: a dict's version, or a list's length and the addresses of its items. ``original`` and ``containers``
    # keep these items alive, so no other object can get such an address.
    cdef uint64_t *stamps
    cdef Copy previous  # a loop often still holds the last result while it reads the next, so two copies take turns

    def __dealloc__(self):
        PyMem_Free(self.stamps)

    cdef void load(self) noexcept:
        """Begin to load what ``is_like_new`` reads. In a large engine, each container would be a cache miss."""
        cdef Py_ssize_t index
        prefetch(self.stamps)
        for index in range(PyList_GET_SIZE(self.containers)):
            prefetch(PyList_GET_ITEM(self.containers, index))

    cdef bint is_like_new(self) noexcept:
        cdef const uint64_t *stamp = self.stamps
        cdef PyObject *container
        cdef Py_ssize_t index, position
        for index in range(PyList_GET_SIZE(self.containers)):
            container = PyList_GET_ITEM(self.containers, index)
            if Py_REFCNT(container) != (2 if index else 1):  # ``containers``, and its parent
                return False
            if PyDict_CheckExact(container):
                if stamp[0] != dict_version(container):
                    return False
            elif stamp[0] != <uint64_t> PyList_GET_SIZE(<object> container):
                return False
            else:
                for position in range(PyList_GET_SIZE(<object> container)):
                    stamp += 1
                    if stamp[0] != <uintptr_t> PyList_GET_ITEM(<object> container, position):
                        return False
            stamp += 1
        return True

    cdef int record(self, Py_ssize_t stamp_count) except -1:
        cdef uint64_t *stamp = <uint64_t *> PyMem_Malloc(stamp_count * sizeof(uint64_t))
        if stamp == NULL:
            raise MemoryError
        self.stamps = stamp
        for container in self.containers:
            if type(container) is dict:
                stamp[0] = dict_version(<PyObject *> container)
            else:
                stamp[0] = len(container)
                for item in <list> container:
                    stamp += 1
                    stamp[0] = <uintptr_t> <PyObject *> item
            stamp += 1
        return 0


cdef Py_ssize_t collect(value, list containers) except -1:
    """Append the dicts and lists of a value to ``containers``, and return how many stamps they need."""
    cdef Py_ssize_t stamp_count = 1
    if type(value) is not dict and type(value) is not list:
        return 0
    containers.append(value)
    if type(value) is dict:
        for item in (<dict> value).values():
            stamp_count += collect(item, containers)
    else:
        for item in <list> value:
            stamp_count += 1 + collect(item, containers)
    return stamp_count


cdef object copy_at(list kept, Py_ssize_t index, original):
    """Return a copy of ``original``.

    ``kept[index]`` tells what was last read in this place: None, an object that was read once, or the ``Copy`` of one that was read again.
    """
    cdef Copy last = <Copy> kept[index] if type(kept[index]) is Copy else None
    if last is not None and last.original is original:
        if last.is_like_new():
            return last.containers[0]
        if last.previous is not None and last.previous.is_like_new():
            return last.previous.containers[0]
        last.previous = None
    elif kept[index] is not original or type(original) is not dict or not HAS_DICT_VERSIONS:
        kept[index] = original
        return copy(original)
    value = copy(original)
    cdef Copy made = Copy.__new__(Copy)
    made.original, made.containers, made.previous = original, [], last
    made.record(collect(value, made.containers))
    kept[index] = made
    return value


@cython.final
cdef class Copies:
    """Copies from a node table's lists ``nodes`` and ``pods``. It keeps up to two for each object that was last read in each row."""

    cdef list table_nodes, table_pods
    cdef list kept_nodes  # for each row; see ``copy_at``
    cdef dict kept_pods   # row -> such a list for its Pods

    def __init__(self, list nodes not None, list pods not None):
        self.table_nodes, self.table_pods = nodes, pods
        self.kept_nodes, self.kept_pods = [], {}

    @cython.boundscheck(True)
    cpdef object node(self, Py_ssize_t row):
        """Return a copy of a row's node, or None if it has none."""
        original = self.table_nodes[row]
        while len(self.kept_nodes) <= row:
            self.kept_nodes.append(None)
        return copy_at(self.kept_nodes, row, original)

    def nodes(self):
        """Return copies of all nodes."""
        cdef Py_ssize_t row
        return [self.node(row) for row in range(len(self.table_nodes)) if self.table_nodes[row] is not None]

    @cython.boundscheck(True)
    def pods(self, row):
        """Return copies of a row's Pods."""
        cdef PodInfo info
        cdef Py_ssize_t index
        cdef list pods = [info.obj if info._obj is None else info._obj for info in (<dict> self.table_pods[row]).values()]
        cdef list kept = self.kept_pods.get(row)
        if kept is None or len(kept) != len(pods):
            kept = self.kept_pods[row] = aligned(kept or [], pods)
        for each in kept:
            if type(each) is Copy:
                (<Copy> each).load()
        for index in range(len(pods)):
            pods[index] = copy_at(kept, index, pods[index])
        return pods


cdef list aligned(list kept, list originals):
    """Return what is kept for each original, or None."""
    cdef dict by_original = {id((<Copy> each).original if type(each) is Copy else each): each for each in kept}
    return [by_original.get(id(original)) for original in originals]
