# cython: overflowcheck=False
"""Kubernetes Events that are built only when they are read. Half of a cluster's writes are new Events, and few are ever read.

1. A recorder makes a ``LazyEvent``: a shared ``EventTemplate`` plus a flat record of what varies. The store's log holds that.
2. Instead of sending a create request, it hands the Event to a *sink*. A ``ServerSink`` writes it to the store. A ``BatchingSink``
   collects Events for a remote apiserver.
3. The store calls ``LazyEvent.build`` on the first read, to get the Event's dict.

The result must equal that of a create request for the same Event, which ``tests/apiserver/test_event_sink.py`` checks.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint8_t

from kubesim._core.api.mappings cimport dict_get
from kubesim._core.apiserver.commit cimport CommitRecorder
from kubesim._core.apiserver.requests cimport Request
from kubesim._core.kernel.calendar cimport rfc3339, rfc3339_micro
from kubesim._core.kernel.fingerprint cimport TEXT, hash_entry, hash_mapping, hash_bytes
from kubesim._core.kernel.random cimport Stream, uuid_text, write_uuid
from kubesim._core.observe.tally cimport WriteObserver
from kubesim._core.store.records cimport KeyValue
from kubesim._core.store.revision_store cimport RevisionStore

cdef extern from "Python.h":
    bint PyUnicode_IS_ASCII(object text)


cdef uint64_t hash_of_field(bytes name) except? 0:
    return hash_bytes(TEXT, <const uint8_t*> PyBytes_AS_STRING(name), len(name))


cdef uint64_t METADATA = hash_of_field(b"metadata"), NAME = hash_of_field(b"name"), NAMESPACE = hash_of_field(b"namespace")
cdef uint64_t UID = hash_of_field(b"uid"), VERSION = hash_of_field(b"resourceVersion"), CREATED = hash_of_field(b"creationTimestamp")
cdef uint64_t INVOLVED = hash_of_field(b"involvedObject"), TYPE = hash_of_field(b"type"), REASON = hash_of_field(b"reason")
cdef uint64_t MESSAGE = hash_of_field(b"message"), ACTION = hash_of_field(b"action"), EVENT_TIME = hash_of_field(b"eventTime")
cdef uint64_t FIRST_TIME = hash_of_field(b"firstTimestamp"), LAST_TIME = hash_of_field(b"lastTimestamp")

cdef tuple REFERENCE_FIELDS = ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
cdef uint64_t[7] REFERENCE_FIELD_HASHES = [hash_of_field(name.encode()) for name in REFERENCE_FIELDS]


cdef class EventTemplate:
    """The data that all Events of one recorder in one namespace share. ``prototype`` has every field, with ``...`` for those that vary."""

    def __init__(self, str user not None, str namespace not None, dict prototype not None):
        self.user = user
        self.namespace = namespace
        self.prototype = prototype
        self.is_series = "action" in prototype
        self.write_labels = (user, "create", "events", "")  # (user, verb, resource, subresource)


@cython.final
@cython.no_gc
cdef class Reference:
    """An Event's ``involvedObject``. It holds only strings, so it keeps no version of that object alive. An absent field is None."""

    cdef tuple as_tuple(self):
        return self.kind, self.namespace, self.name, self.uid, self.api_version, self.resource_version, self.field_path

    cdef dict as_dict(self):
        return {field: value for field, value in zip(REFERENCE_FIELDS, self.as_tuple()) if value is not None}

    cdef uint64_t content_hash(self, Fingerprint fingerprint) except? 0:
        cdef uint64_t total = 0
        cdef Py_ssize_t index, size = 0
        if not self.cached_hash:
            for index, value in enumerate(self.as_tuple()):
                if value is not None:
                    total += hash_entry(REFERENCE_FIELD_HASHES[index], fingerprint.hash_cached(value))
                    size += 1
            self.cached_hash = hash_mapping(size, total)
        return self.cached_hash


cdef Reference reference_to(object obj, str field_path):
    cdef Reference reference = Reference.__new__(Reference)
    metadata = obj["metadata"]
    reference.kind, reference.api_version, reference.name = obj["kind"], obj["apiVersion"], metadata["name"]
    reference.namespace = dict_get(metadata, "namespace") or None
    reference.uid = dict_get(metadata, "uid") or None
    reference.resource_version = dict_get(metadata, "resourceVersion") or None
    reference.field_path = field_path or None
    return reference


@cython.final
@cython.no_gc
cdef class LazyEvent(LazyValue):
    """A new Event as a template plus the values that vary."""

    @property
    def name(self):
        """The Event's name."""
        return self.key[self.name_start :].decode()

    def request(self):
        """The equivalent create request."""
        name, namespace = self.name, self.template.namespace
        obj = self.with_metadata({"name": name, "namespace": namespace})
        return Request("create", "events", namespace, name, obj, user=self.template.user)

    cdef LazyEvent copy(self):
        """Return a copy of an Event that no sink has stored yet."""
        cdef LazyEvent event = LazyEvent.__new__(LazyEvent)
        event.template, event.key, event.has_valid_name = self.template, self.key, self.has_valid_name
        event.type, event.reason, event.message, event.action = self.type, self.reason, self.message, self.action
        event.involved, event.time_ns = self.involved, self.time_ns
        return event

    cdef dict with_metadata(self, dict metadata):
        cdef dict obj = self.template.prototype.copy()
        obj["metadata"] = metadata
        obj["involvedObject"] = self.involved.as_dict()
        obj["type"], obj["reason"], obj["message"] = self.type, self.reason, self.message
        if self.template.is_series:
            obj["eventTime"], obj["action"] = rfc3339_micro(self.time_ns), self.action
        else:
            obj["firstTimestamp"] = obj["lastTimestamp"] = rfc3339(self.time_ns)
        return obj

    cdef object build(self, int64_t revision):
        obj = self.with_metadata({
            "name": self.name, "namespace": self.template.namespace, "uid": uuid_text(self.uid), "resourceVersion": f"{revision}",
            "creationTimestamp": rfc3339(self.created_ns),
        })
        if self.template.manager_entry is not None:
            obj["metadata"]["managedFields"] = self.managed_fields()
        return obj if self.template.freeze is None else self.template.freeze(obj)

    cdef list managed_fields(self):
        return [{**self.template.manager_entry, "time": rfc3339(self.created_ns)}]

    cdef object constant_field(self, str field):
        """Return a field that is the same for all Events of the template, such as ``kind``, without building the Event."""
        return self.template.prototype[field]

    cdef uint64_t content_hash(self, Fingerprint fingerprint, int64_t revision) except? 0:
        """Return the hash that ``fingerprint`` would compute for ``build(revision)``, without building that dict.

        The fingerprint is a running hash of a simulation's writes, which shows whether two runs were identical.
        """
        cdef EventTemplate template = self.template
        cdef uint64_t total, time_hash
        # A dict's hash is ``hash_mapping(number of entries, sum of their hashes)``, so the template can keep its part of the sum.
        if not template.constant_hash:
            for field, value in template.prototype.items():
                if value is not ...:
                    template.constant_hash += fingerprint.hash_entry(field, value)
        total = template.constant_hash + hash_entry(METADATA, self.metadata_hash(fingerprint, revision))
        total += hash_entry(INVOLVED, self.involved.content_hash(fingerprint))
        total += hash_entry(TYPE, fingerprint.hash_cached(self.type))
        total += hash_entry(REASON, fingerprint.hash_cached(self.reason))
        total += hash_entry(MESSAGE, fingerprint.hash_cached(self.message))
        if template.is_series:
            total += hash_entry(EVENT_TIME, fingerprint.hash_cached(rfc3339_micro(self.time_ns)))
            total += hash_entry(ACTION, fingerprint.hash_cached(self.action))
        else:
            time_hash = fingerprint.hash_cached(rfc3339(self.time_ns))
            total += hash_entry(FIRST_TIME, time_hash) + hash_entry(LAST_TIME, time_hash)
        return hash_mapping(len(template.prototype), total)

    cdef uint64_t metadata_hash(self, Fingerprint fingerprint, int64_t revision) except? 0:
        """The name and the uid are hashed from their bytes, to avoid creating strings."""
        cdef const uint8_t* name = <const uint8_t*> PyBytes_AS_STRING(self.key) + self.name_start
        cdef char[36] uid
        write_uuid(uid, self.uid)
        cdef uint64_t total = hash_entry(NAME, hash_bytes(TEXT, name, len(self.key) - self.name_start))
        total += hash_entry(UID, hash_bytes(TEXT, <const uint8_t*> uid, 36))
        total += hash_entry(NAMESPACE, fingerprint.hash_cached(self.template.namespace))
        total += hash_entry(VERSION, fingerprint.hash_cached(f"{revision}"))
        total += hash_entry(CREATED, fingerprint.hash_cached(rfc3339(self.created_ns)))
        if self.template.manager_entry is None:
            return hash_mapping(5, total)
        return hash_mapping(6, total + fingerprint.hash_entry("managedFields", self.managed_fields()))


def with_reason(list records not None, reason):
    """Return those of the store's records of Events that have this reason, and build none."""
    cdef KeyValue record
    return [record for record in records if reason_of(record.stored_value) == reason]


cdef inline object reason_of(event):
    return (<LazyEvent> event).reason if type(event) is LazyEvent else event.get("reason")


cdef bint fits(str text, size_max) except -1:
    if size_max is None:
        return True
    return 0 < (len(text) if PyUnicode_IS_ASCII(text) else len(text.encode())) <= <Py_ssize_t> size_max


cdef class SharedLease:
    """An etcd lease that many Events share for their expiry. It is reused for a limited number of Events and a limited time."""

    cdef EventQueue clock
    cdef int64_t lease_id, uses_left, until_ns

    def __init__(self, EventQueue clock not None):
        self.clock = clock

    cpdef int64_t current(self) except -1:
        """Use the lease for one more object and return its ID. Return 0 if a new lease must be granted first."""
        if self.uses_left <= 0 or self.clock.now_ns > self.until_ns:
            return 0
        self.uses_left -= 1
        return self.lease_id

    def switch_lease(self, int64_t lease_id, int64_t use_count, int64_t until_ns):
        """Switch to the lease ``lease_id``, for at most ``use_count`` more objects and until ``until_ns``."""
        self.lease_id, self.uses_left, self.until_ns = lease_id, use_count, until_ns


cdef class EventSink:
    """The base class of the objects to which a recorder hands its new Events."""

    cdef bint put(self, LazyEvent event) except -1:
        """Take an Event. False means that nothing was done, and the recorder must send its create request."""
        return False


cdef class BatchingSink(EventSink):
    """Collects Events on a client, to be sent to a remote apiserver together. ``on_first()`` is called when a batch begins."""

    cdef object on_first
    cdef readonly list batch

    def __init__(self, EventQueue clock not None, on_first not None):
        self.clock = clock
        self.on_first = on_first
        self.batch = []

    def close(self):
        """Start a new batch. Call this when the current one has been sent."""
        self.batch = []

    cdef bint put(self, LazyEvent event) except -1:
        self.batch.append(event)
        if len(self.batch) == 1:
            self.on_first()
        return True


cdef class ServerSink(EventSink):
    """The apiserver's sink. It stores Events without running admission and validation (the write pipeline) for each one.

    ``admit(request)`` checks one Event of a template. It returns the size limits of the varying strings by field and the Event's entry of
    ``managedFields``, or None if such Events need the pipeline. The result is cached in the template until ``invalidate``.

    ``prefix`` is the etcd key prefix of all Events. ``log`` records each commit, and has the audit hooks. ``uids`` is the random stream
    for the Events' uids, and ``lease`` provides the etcd lease with which they expire.

    ``leases`` is the lease table of an etcd in this process. If it is None, ``put`` cannot be used: the caller sends the result of
    ``writes`` to etcd, and then calls ``committed``.

    ``is_closed(namespace)`` tells whether admission refuses every create there. ``put`` then drops the Event, as its recorder would.

    ``freeze`` is given in debug mode. Every Event is then admitted, and is read-only once it is built.
    """

    cdef str prefix
    cdef CommitRecorder log
    cdef RevisionStore store
    cdef Stream uids
    cdef SharedLease lease
    cdef object leases, admit, admission_token, freeze, is_closed
    cdef set closed_namespaces
    cdef readonly int64_t count  # the Events that it has stored

    def __init__(
        self, str prefix not None, CommitRecorder log not None, RevisionStore store not None, Stream uids not None,
        SharedLease lease not None,
        leases, admit not None, freeze=None, is_closed=None,
    ):
        self.clock = log.clock
        self.prefix = prefix
        self.log = log
        self.store = store
        self.uids = uids
        self.lease = lease
        self.leases = leases
        self.admit = admit
        self.freeze = freeze
        self.is_closed = is_closed
        self.invalidate()

    def invalidate(self):
        """Forget which templates were admitted. Each template holds the token under which it was admitted, so a new token is enough."""
        self.admission_token = object()
        self.closed_namespaces = set()

    cdef bint accepts(self, LazyEvent event) except -1:
        """Return whether an Event may skip the pipeline: its template is admitted, and its strings and name are valid."""
        cdef EventTemplate template = event.template
        if template.admission_token is not self.admission_token or self.freeze is not None:
            admitted = self.admit(event.request())
            if admitted is None:
                return False
            limits, template.manager_entry = admitted
            template.size_limits = (limits.get("reason"), limits.get("message"), limits.get("action"))
            template.prefix = f"{self.prefix}{template.namespace}/".encode()
            template.admission_token = self.admission_token
            template.freeze = self.freeze
        reason_max, message_max, action_max = template.size_limits
        if not (fits(event.reason, reason_max) and fits(event.message, message_max) and fits(event.action, action_max)):
            return False
        return event.has_valid_name

    cdef int64_t assign_identity(self, LazyEvent event) except -1:
        """Give an Event its etcd key and uid, and return its lease ID. Return 0 if the Event needs the pipeline."""
        if not self.accepts(event):
            return 0
        cdef int64_t lease = self.lease.current()
        if lease:
            event.key = event.template.prefix + event.key  # until now, ``key`` was only the Event's name
            event.name_start = len(event.template.prefix)
            event.created_ns = self.clock.now_ns
            self.uids.draw_uuid(event.uid)
        return lease

    cdef bint put(self, LazyEvent event) except -1:
        cdef str namespace = event.template.namespace
        if namespace in self.closed_namespaces:
            return True
        cdef int64_t lease = self.assign_identity(event)
        if not lease:
            if self.is_closed is not None and self.is_closed(namespace):
                self.closed_namespaces.add(namespace)
            return False
        # The expected mod revision is 0, so the key must not exist. If it does, the put fails and returns 0.
        cdef int64_t revision = self.store.compare_and_put(event.key, event, 0, lease)
        if revision:
            # Attach the key to the lease. A shared lease gets so few keys that its list never needs pruning.
            self.leases.by_id[lease].keys.append(event.key)
            self.committed(event, revision)
        return True

    def writes(self, list events not None):
        """Return the etcd writes for ``events``, stopping at the first Event that needs the pipeline.

        A write is (key, value, expected mod revision, lease ID). The expected revision is 0, because the key must not exist.
        """
        cdef list writes = []
        cdef LazyEvent event
        for event in events:
            # Modify a copy, because the client may send the batch again to another server.
            event = event.copy()
            lease = self.assign_identity(event)
            if not lease:
                break
            writes.append((event.key, event, 0, lease))
        return writes

    cpdef committed(self, LazyEvent event, int64_t revision):
        """Record the commit of an Event. Its dict is built only for audit hooks that need it."""
        cdef Fingerprint fingerprint = self.log.trace.fingerprint
        self.count += 1
        self.log.record(event.template.user, "create", "events", event.key, revision)
        fingerprint.add_hash(event.content_hash(fingerprint, revision))
        for hook in self.log.audit:
            if not isinstance(hook, WriteObserver):
                hook(self.clock.now_ns, event.request(), event.build(revision), revision)
            elif (<WriteObserver> hook).resources is None or "events" in (<WriteObserver> hook).resources:
                (<WriteObserver> hook).event_created(self.clock.now_ns, event.template.write_labels, event, revision)
