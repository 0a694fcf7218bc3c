"""Who hears of every write of a simulation, and above all the tally: how many there were, by who did what to which kind of thing.

The tally also times the objects of one kind, from their creation to certain writes. Its plain twin is in ``tests/observe/tally_twin.py``.
"""

cimport cython

from collections import deque

from kubesim._core.support.mappings cimport value_in

What = tuple  # (user, verb, resource, subresource)


cdef class WriteObserver:
    """An audit function that can do without the object of a new Event: then ``event_created`` is called, and nobody has to make it."""

    def __call__(self, int64_t time_ns, Request request not None, obj, int64_t revision):
        self.wrote(time_ns, request, obj, revision)

    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision):
        """Hear of a write, and see the object."""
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
    """How often: a number that is raised in its place, so that one look into the table is enough."""


cdef class Tally(WriteObserver):
    """Counts writes in ``counts``, by (user, verb, resource, subresource), and times the objects of ``resource``.

    ``stops`` are the subresources whose writes end a time. With a phase, only the first one does that reports it, and the object is timed
    no longer; "" is every write.
    """

    def __init__(self, str resource not None, stops not None):
        self.resource = resource
        self.stops = {subresource: (phase, []) for subresource, phase in stops.items()}
        self.table = {}
        self.born_ns = {}

    @property
    def counts(self):
        """How many writes there were of each kind. O(kinds)."""
        return {what: (<Count> count).number for what, count in self.table.items()}

    def times_ns(self, str subresource not None):
        """The times from creation to writes of a subresource of ``stops``, in the order of these."""
        return self.stops[subresource][1]

    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision):
        self.add((request.user, request.verb, request.resource, request.subresource))
        if request.resource == self.resource:
            self.time(time_ns, request, obj)

    cpdef object event_created(self, int64_t time_ns, tuple what, object event, int64_t revision):
        self.add(what)

    cdef int add(self, tuple what) except -1:
        """Count one more write of a kind."""
        cdef Count count = self.table.get(what)
        if count is None:
            count = self.table[what] = Count.__new__(Count)
        count.number += 1
        self.write_count += 1
        return 0

    cdef int time(self, int64_t time_ns, Request request, object obj) except -1:
        """Begin the time of an object, take it, or forget it."""
        cdef object uid = value_in(obj["metadata"], "uid"), born_ns
        cdef tuple stop = self.stops.get(request.subresource)
        if stop is not None:
            if stop[0] and value_in(obj["status"], "phase") != stop[0]:
                return 0
            born_ns = self.born_ns.pop(uid, None) if stop[0] else self.born_ns.get(uid)
            if born_ns is not None:
                (<list> stop[1]).append(time_ns - <int64_t> born_ns)
        elif request.verb == "delete":
            self.born_ns.pop(uid, None)
        elif request.verb == "create" and not request.subresource:
            self.born_ns[uid] = time_ns
        return 0
