"""Observers that the apiserver calls after each write: one keeps the most recent writes, and one collects counts and latencies.

The reference implementation of ``Tally`` is in ``tests/observe/reference_tally.py``.
"""

cimport cython

from collections import deque

from kubesim._core.support.mappings cimport dict_get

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
        """Observe a write."""
        raise NotImplementedError

    cpdef object event_created(self, int64_t time_ns, tuple write_labels, object event, int64_t revision):
        """Observe a new ``LazyEvent``; ignored by default."""


cdef enum:
    FIELDS_PER_WRITE = 8


cdef class RecentWrites(WriteObserver):
    """Keeps the last ``size_max`` writes.

    The fields of all writes are stored in one flat deque, so that no tuples are left for the garbage collector to scan.
    """

    cdef object fields

    def __init__(self, size_max):
        self.fields = deque(maxlen=size_max * FIELDS_PER_WRITE)

    cpdef object on_write(self, int64_t time_ns, Request request, object obj, int64_t revision):
        name = request.name or dict_get(obj["metadata"], "name") or ""
        self.fields.extend((time_ns, revision, request.user, request.verb, request.resource, request.subresource, request.namespace, name))

    cpdef object event_created(self, int64_t time_ns, tuple write_labels, object event, int64_t revision):
        # The event is stored in place of the name. ``rows`` reads its namespace and name from it.
        user, verb, resource, subresource = write_labels
        self.fields.extend((time_ns, revision, user, verb, resource, subresource, None, event))

    def rows(self):
        """Yield (time_ns, revision, user, verb, resource, subresource, namespace, name), oldest first."""
        for row in zip(*[iter(self.fields)] * FIELDS_PER_WRITE):  # takes the fields of one write at a time
            name_or_event = row[7]
            if isinstance(name_or_event, str):
                yield row
            else:
                yield (*row[:6], name_or_event.template.namespace, name_or_event.name)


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


def is_removal(Request request not None, obj, revision):
    """Whether an audited write removes the object from the store."""
    metadata = obj["metadata"]
    if "deletionTimestamp" not in metadata:
        return request.verb in ("delete", "deletecollection")
    is_deletion_pending = metadata.get("finalizers") or metadata.get("deletionGracePeriodSeconds")
    # The write that removes the last finalizer is audited with the old object, whose resourceVersion is then stale.
    return not is_deletion_pending or metadata["resourceVersion"] != str(revision)
