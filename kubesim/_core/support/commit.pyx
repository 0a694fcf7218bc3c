"""The apiserver's bookkeeping after each write that etcd has accepted.

It sets the object's resourceVersion, hashes the write into the trace (the digest of the simulation's history), starts the compaction timer
and calls the audit hooks. The reference implementation is in ``tests/apiserver/test_commit.py``.
"""

from cpython.dict cimport PyDict_Next, PyDict_SetItem
from cpython.ref cimport PyObject

from kubesim._core.support.requests cimport Request, StorageDescriptor
from kubesim._core.support.tally cimport WriteObserver

cdef extern from "Python.h":
    bint PyObject_GC_IsTracked(object container)
    void PyObject_GC_UnTrack(void* container)


cdef void untrack(object value) noexcept:
    """Hide a stored JSON tree from the garbage collector. It is read-only, so it cannot be in a cycle. O(parts that are new)."""
    cdef Py_ssize_t position = 0
    cdef PyObject* item
    if not (type(value) is dict or type(value) is list) or not PyObject_GC_IsTracked(value):
        return
    PyObject_GC_UnTrack(<void*> value)
    if type(value) is list:
        for member in <list> value:
            untrack(member)
    else:
        while PyDict_Next(value, &position, NULL, &item):
            untrack(<object> item)


def untrack_record(record):
    """Hide the store's record of an API object, which is in no cycle either, from the garbage collector. Does nothing for None."""
    if PyObject_GC_IsTracked(record):
        PyObject_GC_UnTrack(<void*> record)


cdef class CommitRecorder:
    """Does the bookkeeping for committed writes.

    Args:
        clock: The simulation's event queue, which has the current time.
        trace: The digest into which each write is hashed.
        compactor: Schedules the compactions of etcd. A write starts its timer.
        on_admission_change: Called with (resource, revision) after a write of a resource that admission depends on.
        audit: Hooks that are called with (time_ns, request, obj, revision) after every write.
    """

    def __init__(
        self, EventQueue clock not None, Trace trace not None, compactor not None, on_admission_change not None, list audit not None
    ):
        self.clock = clock
        self.trace = trace
        self.compactor = compactor
        self.on_admission_change = on_admission_change
        self.audit = audit

    def committed(
        self, Request request not None, StorageDescriptor resource not None, bytes key not None, obj, int64_t revision, bint is_deleted
    ):
        """Record a committed write. If ``is_deleted``, the object was removed from etcd and keeps its last resourceVersion."""
        self.record(request.user, request.verb, resource.name, key, revision)
        untrack(obj)
        if not is_deleted:
            PyDict_SetItem(obj["metadata"], "resourceVersion", f"{revision}")  # also works on a frozen dict
            if resource.traces_whole_object:
                self.trace.add(obj)
        if resource.affects_admission:
            self.on_admission_change(resource, revision)
        for hook in self.audit:
            if not isinstance(hook, WriteObserver):
                hook(self.clock.now_ns, request, obj, revision)
            elif (<WriteObserver> hook).resources is None or resource.name in (<WriteObserver> hook).resources:
                (<WriteObserver> hook).on_write(self.clock.now_ns, request, obj, revision)

    cdef int record(self, user, verb, str resource, bytes key, int64_t revision) except -1:
        """Hash a write into the trace, and start the compaction timer unless it is running."""
        self.trace.append((self.clock.now_ns, user, verb, resource, key.decode(), revision))
        if not self.compactor.is_armed:
            self.compactor.on_write()
        return 0
