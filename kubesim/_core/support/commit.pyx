"""What follows every write that etcd has accepted: the resourceVersion, the trace, compaction and the audit hooks.

The reference implementation is in ``tests/apiserver/test_commit.py``.
"""

from cpython.dict cimport PyDict_SetItem

from kubesim._core.support.requests cimport Request, StorageDescriptor
from kubesim._core.support.tally cimport WriteObserver


cdef class CommitLog:
    """Records commits. ``on_policy(resource, revision)`` follows a write that admission depends on; ``audit`` hooks follow every write."""

    def __init__(self, Agenda clock not None, Trace trace not None, compactor not None, on_policy not None, list audit not None):
        self.clock = clock
        self.trace = trace
        self.compactor = compactor
        self.on_policy = on_policy
        self.audit = audit

    def committed(self, Request request not None, StorageDescriptor resource not None, bytes key not None, obj, int64_t revision, bint is_gone):
        """Record a write, or with ``is_gone`` a removal, which leaves the object's resourceVersion as it is."""
        self.record(request.user, request.verb, resource.name, key, revision)
        if not is_gone:
            PyDict_SetItem(obj["metadata"], "resourceVersion", f"{revision}")  # also works on a frozen dict
            if resource.is_traced:
                self.trace.add(obj)
        if resource.is_policy:
            self.on_policy(resource, revision)
        for hook in self.audit:
            if isinstance(hook, WriteObserver):
                (<WriteObserver> hook).wrote(self.clock.now_ns, request, obj, revision)
            else:
                hook(self.clock.now_ns, request, obj, revision)

    cdef int record(self, user, verb, str resource, bytes key, int64_t revision) except -1:
        self.trace.append((self.clock.now_ns, user, verb, resource, key.decode(), revision))
        if not self.compactor.is_armed:
            self.compactor.written()
        return 0
