# cython: overflowcheck=False
"""Lazily built Events, and the sink that stores them.

Half of a cluster's writes are new Events, and few are ever read. A ``LazyEvent`` holds a template and the values that vary; the store
builds the dict on the first read. The reference is a create request for the same Event (``tests/apiserver/test_event_sink.py``).
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint8_t

from kubesim._core.kernel.calendar cimport text_of
from kubesim._core.kernel.fingerprint cimport TEXT, entry, mapping, of_bytes
from kubesim._core.kernel.random cimport Stream, uuid_text, write_uuid
from kubesim._core.store.revision_store cimport RevisionStore
from kubesim._core.support.commit cimport CommitLog
from kubesim._core.support.requests cimport Request
from kubesim._core.support.tally cimport WriteObserver


cdef class EventTemplate:
    """What the Events of one recorder in one namespace share. ``fields`` names the members of ``blank`` that vary, involvedObject first."""

    def __init__(self, str user not None, str namespace not None, dict blank not None, tuple fields not None):
        self.user = user
        self.namespace = namespace
        self.blank = blank
        self.fields = fields
        self.what = (user, "create", "events", "")


@cython.final
@cython.no_gc
cdef class LazyEvent(Draft):
    """A new Event in a fifth of the memory of its dict."""

    @property
    def name(self):
        """The Event's name."""
        return self.key[self.name_start :].decode()

    def request(self):
        """The equivalent create request."""
        name, namespace = self.name, self.template.namespace
        return Request("create", "events", namespace, name, self.with_metadata({"name": name, "namespace": namespace}), user=self.template.user)

    cdef dict with_metadata(self, dict metadata):
        cdef dict obj = self.template.blank.copy()
        obj["metadata"] = metadata
        obj.update(zip(self.template.fields, self.values))
        return obj

    cdef object made(self, int64_t revision):
        return self.with_metadata({
            "name": self.name, "namespace": self.template.namespace, "uid": uuid_text(self.uid), "resourceVersion": f"{revision}",
            "creationTimestamp": text_of(self.time_ns),
        })

    cdef object constant(self, str field):
        return self.template.blank[field]

    cdef uint64_t hashed(self, Fingerprint fingerprint, int64_t revision) except? 0:
        """The fingerprint of ``made(revision)``, without building it."""
        cdef EventTemplate template = self.template
        cdef const uint8_t* name = <const uint8_t*> PyBytes_AS_STRING(self.key) + self.name_start
        cdef char[36] uid
        cdef Py_ssize_t index
        cdef uint64_t total
        if not template.constant_hash:
            for field, value in template.blank.items():
                if field != "metadata" and field not in template.fields:
                    template.constant_hash += fingerprint.entry(field, value)
        if template.subject is not self.values[0]:
            template.subject, template.subject_hash = self.values[0], fingerprint.entry(template.fields[0], self.values[0])
        write_uuid(uid, self.uid)
        total = entry(fingerprint.word_of("name"), of_bytes(TEXT, name, len(self.key) - self.name_start))
        total += entry(fingerprint.word_of("uid"), of_bytes(TEXT, <const uint8_t*> uid, 36))
        total += fingerprint.entry("namespace", template.namespace) + fingerprint.entry("resourceVersion", f"{revision}")
        total += fingerprint.entry("creationTimestamp", text_of(self.time_ns))
        total = entry(fingerprint.word_of("metadata"), mapping(5, total)) + template.constant_hash + template.subject_hash
        for index in range(1, len(self.values)):
            total += fingerprint.entry(template.fields[index], self.values[index])
        return mapping(len(template.blank), total)


cdef LazyEvent lazy_event(EventTemplate template, bytes name, bint has_plain_name, tuple values, int64_t now_ns):
    cdef LazyEvent event = LazyEvent.__new__(LazyEvent)
    event.template = template
    event.key = name
    event.has_plain_name = has_plain_name
    event.values = values
    event.time_ns = now_ns
    return event


cdef class SharedLease:
    """An etcd lease that is reused for a limited number of objects and a limited time."""

    cdef Agenda clock
    cdef int64_t number, left, until_ns

    def __init__(self, Agenda clock not None):
        self.clock = clock

    cpdef int64_t current(self) except -1:
        """The lease for one more object, or 0 when a new one must be granted."""
        if self.left <= 0 or self.clock.now_ns > self.until_ns:
            return 0
        self.left -= 1
        return self.number

    def serve(self, int64_t number, int64_t times, int64_t until_ns):
        """Use another lease from now on."""
        self.number, self.left, self.until_ns = number, times, until_ns


cdef class EventSink:
    """Where a recorder puts new Events."""

    cdef bint put(self, LazyEvent event) except -1:
        """Take an Event. False means that nothing was done, and the recorder must send its create request."""
        return False


cdef class BatchingSink(EventSink):
    """Collects Events for a remote ``ServerSink``. ``on_first()`` is called when ``batch`` gets its first one."""

    cdef object on_first
    cdef readonly list batch

    def __init__(self, Agenda clock not None, on_first not None):
        self.clock = clock
        self.on_first = on_first
        self.batch = []

    def close(self):
        """Start a new batch: the present one has been sent."""
        self.batch = []

    cdef bint put(self, LazyEvent event) except -1:
        self.batch.append(event)
        if len(self.batch) == 1:
            self.on_first()
        return True


cdef class ServerSink(EventSink):
    """Stores Events for which the write pipeline's result is cached.

    ``admit(obj)`` decides once per template, until ``invalidate``: it returns the size limits of the varying strings by field, or None
    to decline. ``leases`` are those of an etcd in this process; without them only ``writes`` and ``committed`` can be used.
    """

    cdef str prefix
    cdef CommitLog log
    cdef RevisionStore store
    cdef Stream uids
    cdef SharedLease lease
    cdef object leases, admit, token

    def __init__(
        self, str prefix not None, CommitLog log not None, RevisionStore store not None, Stream uids not None, SharedLease lease not None,
        leases, admit not None,
    ):
        self.clock = log.clock
        self.prefix = prefix
        self.log = log
        self.store = store
        self.uids = uids
        self.lease = lease
        self.leases = leases
        self.admit = admit
        self.invalidate()

    def invalidate(self):
        """Forget which templates were admitted."""
        self.token = object()

    cdef bint accepts(self, LazyEvent event) except -1:
        cdef EventTemplate template = event.template
        if template.admitted is not self.token:
            limits = self.admit(event.request().obj)
            if limits is None:
                return False
            template.size_limits = tuple([(index, limits[field]) for index, field in enumerate(template.fields) if field in limits])
            template.prefix, template.admitted = f"{self.prefix}{template.namespace}/".encode(), self.token
        for index, size_max in template.size_limits:
            if not 0 < len((<str> event.values[index]).encode()) <= size_max:
                return False
        return event.has_plain_name

    cdef int64_t stamp(self, LazyEvent event) except -1:
        """Give an Event its key and uid and return its lease; 0, with nothing done, when it needs the pipeline."""
        cdef int64_t lease = self.lease.current() if self.accepts(event) else 0
        if lease:
            event.key, event.name_start = event.template.prefix + event.key, len(event.template.prefix)
            self.uids.draw_uuid(event.uid)
        return lease

    cdef bint put(self, LazyEvent event) except -1:
        cdef int64_t lease = self.stamp(event)
        cdef int64_t revision = lease and self.store.replace(event.key, event, 0, lease)
        if revision:
            self.leases.by_id[lease].keys.append(event.key)  # a shared lease gets too few keys to need a sweep
            self.committed(event, revision)
        return lease != 0

    def writes(self, list events not None):
        """The etcd writes (key, value, 0, lease) for ``events``, up to the first Event that needs the pipeline."""
        cdef list writes = []
        cdef LazyEvent event
        for event in events:
            # A copy, because the client may send the batch again to another server.
            event = lazy_event(event.template, event.key, event.has_plain_name, event.values, self.clock.now_ns)
            lease = self.stamp(event)
            if not lease:
                break
            writes.append((event.key, event, 0, lease))
        return writes

    cpdef committed(self, LazyEvent event, int64_t revision):
        """Record the commit of an Event. Its dict is built only for audit hooks that need it."""
        cdef Fingerprint fingerprint = self.log.trace.fingerprint
        self.log.record(event.template.user, "create", "events", event.key, revision)
        fingerprint.note(event.hashed(fingerprint, revision))
        for hook in self.log.audit:
            if isinstance(hook, WriteObserver):
                (<WriteObserver> hook).event_created(self.clock.now_ns, event.template.what, event, revision)
            else:
                hook(self.clock.now_ns, event.request(), event.made(revision), revision)
