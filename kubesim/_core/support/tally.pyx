"""Observers of the apiserver's writes: the last few writes, and counts and latencies for the metrics.

The reference implementation of ``Tally`` is in ``tests/observe/reference_tally.py``.
"""

cimport cython

from collections import deque

from kubesim._core.support.mappings cimport value_in

What = tuple  # (user, verb, resource, subresource)


cdef class WriteObserver:
    """An audit hook that does not need the dict of a new Event. It gets ``event_created``, so that the Event can stay unbuilt."""

    def __call__(self, int64_t time_ns, Request request not None, obj, int64_t revision):
        self.wrote(time_ns, request, obj, revision)

    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision):
        """Observe a write."""
        raise NotImplementedError

    cpdef object event_created(self, int64_t time_ns, tuple what, object event, int64_t revision):
        """Observe a new ``LazyEvent``; ignored by default."""


cdef enum:
    ROW_SIZE = 8


cdef class RecentWrites(WriteObserver):
    """The last ``size_max`` writes. Their fields lie in one flat queue, so a write leaves no container for the garbage collector."""

    cdef object fields

    def __init__(self, size_max):
        self.fields = deque(maxlen=size_max * ROW_SIZE)

    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision):
        name = request.name or value_in(obj["metadata"], "name") or ""
        self.fields.extend((time_ns, revision, request.user, request.verb, request.resource, request.subresource, request.namespace, name))

    cpdef object event_created(self, int64_t time_ns, tuple what, object event, int64_t revision):
        self.fields.extend((time_ns, revision, what[0], what[1], what[2], what[3], None, event))

    def rows(self):
        """Yield (time_ns, revision, user, verb, resource, subresource, namespace, name), oldest first."""
        for row in zip(*[iter(self.fields)] * ROW_SIZE):
            yield row if isinstance(row[7], str) else (*row[:6], row[7].template.namespace, row[7].name)


@cython.final
@cython.no_gc
cdef class Count:
    """A mutable counter, so that counting takes one dict lookup."""


cdef class Tally(WriteObserver):
    """Counts writes by (user, verb, resource, subresource), and measures latencies of the objects of ``resource``.

    A latency runs from an object's creation to a write of a subresource in ``stops``, which maps subresources to phases. With a phase, only
    the first write that reports it counts, and ends the object's measurements. With "", every write counts.
    """

    def __init__(self, str resource not None, stops not None):
        self.resource = resource
        self.stops = {subresource: (phase, []) for subresource, phase in stops.items()}
        self.table = {}
        self.created_ns = {}

    @property
    def counts(self):
        """The number of writes for each (user, verb, resource, subresource)."""
        return {what: (<Count> count).number for what, count in self.table.items()}

    def times_ns(self, str subresource not None):
        """The latencies for a subresource of ``stops``, in the order of the writes."""
        return self.stops[subresource][1]

    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision):
        self.add((request.user, request.verb, request.resource, request.subresource))
        if request.resource == self.resource:
            self.time(time_ns, request, obj)

    cpdef object event_created(self, int64_t time_ns, tuple what, object event, int64_t revision):
        self.add(what)

    cdef int add(self, tuple what) except -1:
        cdef Count count = self.table.get(what)
        if count is None:
            count = self.table[what] = Count.__new__(Count)
        count.number += 1
        self.write_count += 1
        return 0

    cdef int time(self, int64_t time_ns, Request request, object obj) except -1:
        """Start, record or drop an object's latency."""
        cdef object uid = value_in(obj["metadata"], "uid"), created_ns
        cdef tuple stop = self.stops.get(request.subresource)
        if stop is not None:
            if stop[0] and value_in(obj["status"], "phase") != stop[0]:
                return 0
            created_ns = self.created_ns.pop(uid, None) if stop[0] else self.created_ns.get(uid)
            if created_ns is not None:
                (<list> stop[1]).append(time_ns - <int64_t> created_ns)
        elif request.verb == "delete":
            self.created_ns.pop(uid, None)
        elif request.verb == "create" and not request.subresource:
            self.created_ns[uid] = time_ns
        return 0
