"""Observers that the apiserver calls after each write: one keeps the most recent writes, and one collects counts and latencies.

The reference implementation of ``Tally`` is in ``tests/observe/reference_tally.py``.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.ref cimport Py_INCREF, Py_XDECREF, PyObject

from kubesim._core.api.mappings cimport dict_get

WriteLabels = tuple  # (user, verb, resource, subresource)


cdef class WriteObserver:
    """An audit hook of the apiserver that does not force Events to be built.

    To save time, a new Kubernetes Event is stored as a ``LazyEvent``, whose dict is built only when it is read. An ordinary hook gets that
    dict. An observer gets the ``LazyEvent`` itself through ``event_created``, with ``write_labels`` = (user, verb, resource, subresource).

    A subclass that sets ``resources`` is not called for the writes of other resources.
    """

    def __call__(self, int64_t time_ns, Request request not None, obj, int64_t revision):
        self.on_write(time_ns, request, obj, revision)

    cpdef object on_write(self, int64_t time_ns, Request request, object obj, int64_t revision):
        raise NotImplementedError

    cpdef object event_created(self, int64_t time_ns, tuple write_labels, object event, int64_t revision):
        """Observe a new ``LazyEvent``; ignored by default."""


cdef struct Write:
    int64_t time_ns
    int64_t revision
    PyObject* labels        # (user, verb, resource, subresource); borrowed from ``RecentWrites.labels``
    PyObject* namespace     # None for a ``LazyEvent``
    PyObject* name          # or the ``LazyEvent``, which has its namespace and name


cdef class RecentWrites(WriteObserver):
    """Keeps the last ``size_max`` writes in a ring of C records, which the garbage collector need not scan."""

    cdef Write* writes
    cdef Py_ssize_t size_max, capacity, count  # ``count`` includes the writes that were overwritten
    cdef dict labels                           # maps each tuple of labels to itself, so that equal ones are stored once

    def __init__(self, Py_ssize_t size_max):
        self.size_max, self.labels = size_max, {}

    def __dealloc__(self):
        cdef Py_ssize_t index
        for index in range(min(self.count, self.size_max)):
            Py_XDECREF(self.writes[index].namespace)
            Py_XDECREF(self.writes[index].name)
        PyMem_Free(self.writes)

    cpdef object on_write(self, int64_t time_ns, Request request, object obj, int64_t revision):
        name = request.name or dict_get(obj["metadata"], "name") or ""
        self.append(time_ns, revision, (request.user, request.verb, request.resource, request.subresource), request.namespace, name)

    cpdef object event_created(self, int64_t time_ns, tuple write_labels, object event, int64_t revision):
        self.append(time_ns, revision, write_labels, None, event)

    cdef int append(self, int64_t time_ns, int64_t revision, tuple labels, object namespace, object name) except -1:
        cdef Write* grown
        cdef Write replaced = Write(0, 0, NULL, NULL, NULL)
        if self.size_max <= 0:
            return 0
        labels = self.labels.setdefault(labels, labels)
        if self.count >= self.size_max:
            replaced = self.writes[self.count % self.size_max]
        elif self.count == self.capacity:
            grown = <Write*> PyMem_Realloc(self.writes, min(2 * self.count + 64, self.size_max) * sizeof(Write))
            if grown is NULL:
                raise MemoryError()
            self.writes, self.capacity = grown, min(2 * self.count + 64, self.size_max)
        Py_INCREF(namespace)
        Py_INCREF(name)
        self.writes[self.count % self.size_max] = Write(time_ns, revision, <PyObject*> labels, <PyObject*> namespace, <PyObject*> name)
        self.count += 1
        Py_XDECREF(replaced.namespace)
        Py_XDECREF(replaced.name)
        return 0

    def rows(self, resource="", namespace="", name=""):
        """Return (time_ns, revision, user, verb, resource, subresource, namespace, name) for each selected write, oldest first.

        An empty argument selects all.
        """
        cdef Write write
        cdef Py_ssize_t number
        cdef list rows = []
        for number in range(max(self.count - self.size_max, 0), self.count):
            write = self.writes[number % self.size_max]
            if resource and (<tuple> write.labels)[2] != resource:
                continue
            written_namespace = <object> write.namespace
            written_name = <object> write.name
            if not isinstance(written_name, str):
                event = written_name
                written_namespace = event.template.namespace
                written_name = event.name
            if (name and written_name != name) or (namespace and written_namespace != namespace):
                continue
            rows.append((write.time_ns, write.revision, *<tuple> write.labels, written_namespace, written_name))
        return rows


@cython.final
@cython.no_gc
cdef class Count:
    """A mutable counter, so that counting takes one dict lookup."""


cdef class Tally(WriteObserver):
    """Counts writes by (user, verb, resource, subresource), and measures latencies for the objects of ``resource``.

    A latency is the time from an object's creation to a write of one of the subresources in ``milestones``, which maps each of them to a
    ``status.phase``. If the phase is "", every write of the subresource is measured. Otherwise only the first write that reports this phase
    is measured, and the object is no longer timed after it. For Pods, ``{"binding": "", "status": "Running"}`` measures the time until they
    are scheduled and the time until they run.
    """

    def __init__(self, str resource not None, milestones not None):
        self.resource = resource
        self.milestones = {subresource: (phase, []) for subresource, phase in milestones.items()}
        self.count_by_labels = {}
        self.created_ns = {}  # uid -> creation time, for the objects that are still being timed

    @property
    def counts(self):
        """The number of writes for each (user, verb, resource, subresource)."""
        return {write_labels: (<Count> count).number for write_labels, count in self.count_by_labels.items()}

    def times_ns(self, str subresource not None):
        """The latencies for a subresource of ``milestones``, in the order of the writes."""
        return self.milestones[subresource][1]

    cpdef object on_write(self, int64_t time_ns, Request request, object obj, int64_t revision):
        self.count_write((request.user, request.verb, request.resource, request.subresource))
        if request.resource == self.resource:
            self.track_latency(time_ns, request, obj)

    cpdef object event_created(self, int64_t time_ns, tuple write_labels, object event, int64_t revision):
        self.count_write(write_labels)

    cdef int count_write(self, tuple write_labels) except -1:
        cdef Count count = self.count_by_labels.get(write_labels)
        if count is None:
            count = self.count_by_labels[write_labels] = Count.__new__(Count)
        count.number += 1
        self.write_count += 1
        return 0

    cdef int track_latency(self, int64_t time_ns, Request request, object obj) except -1:
        """Start timing an object at its creation, record a latency at a milestone, or stop timing it at its deletion."""
        cdef object uid = dict_get(obj["metadata"], "uid"), created_ns
        cdef tuple milestone = self.milestones.get(request.subresource)
        if milestone is not None:
            phase = milestone[0]  # a milestone is (phase, latencies)
            if phase and dict_get(obj["status"], "phase") != phase:
                return 0
            created_ns = self.created_ns.pop(uid, None) if phase else self.created_ns.get(uid)
            if created_ns is not None:
                (<list> milestone[1]).append(time_ns - <int64_t> created_ns)
        elif request.verb == "delete":
            self.created_ns.pop(uid, None)
        elif request.verb == "create" and not request.subresource:
            self.created_ns[uid] = time_ns
        return 0


cpdef bint is_removal(Request request, object obj, int64_t revision) except -1:
    """Whether an audited write removes the object from the store."""
    metadata = obj["metadata"]
    if "deletionTimestamp" not in metadata:
        return request.verb in ("delete", "deletecollection")
    is_deletion_pending = metadata.get("finalizers") or metadata.get("deletionGracePeriodSeconds")
    # The write that removes the last finalizer is audited with the old object, whose resourceVersion is then stale.
    return not is_deletion_pending or metadata["resourceVersion"] != f"{revision}"
