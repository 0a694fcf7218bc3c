"""Builds the WatchResponse messages that carry events. An event is built and encoded once, for all watches that are in sync."""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.store.records cimport KeyValue

from kubesim._core.api.protobuf import SharedMessage

cdef enum:
    SHARED_MAX = 4096  # events, of each kind; shrinks to 1


cpdef dict event_of(KeyValue change, bint wants_previous, int64_t compact_revision):
    """Return a change as an Event message. It has no ``prev_kv`` if the key is new, or if its previous value is compacted."""
    cdef dict event = {"kv": change} if change.version else {"type": "DELETE", "kv": change}
    if wants_previous and change.create_revision != change.mod_revision and change.mod_revision > compact_revision:
        previous = change.previous
        while previous is not None and previous.mod_revision == change.mod_revision:  # skip earlier writes of the same transaction
            previous = previous.previous
        if previous is not None:
            event["prev_kv"] = previous
    return event


@cython.final
cdef class WatchResponses:
    """The events and headers that a member has built since its store last changed. ``header_at(revision)`` builds a header."""

    cdef object store, header_at
    cdef tuple valid_for          # the store's revision and compaction revision
    cdef dict headers             # by revision
    cdef dict events, with_previous  # by change

    def __init__(self, store, header_at):
        self.store, self.header_at = store, header_at

    def send_each_revision(self, list changes not None, watch_id, bint wants_previous, send):
        """Call ``send`` with a response for each revision of the changes."""
        cdef KeyValue change
        cdef Py_ssize_t position
        cdef list events = []
        self.drop_outdated()
        for position, change in enumerate(changes, 1):
            events.append(self.shared_event(change, wants_previous))
            if position == len(changes) or (<KeyValue?> changes[position]).mod_revision != change.mod_revision:
                send({"header": self.shared_header(change.mod_revision), "watch_id": watch_id, "events": events})
                events = []

    cdef drop_outdated(self):
        revisions = (self.store.revision, self.store.compact_revision)
        if revisions != self.valid_for:
            self.valid_for = revisions
            self.headers, self.events, self.with_previous = {}, {}, {}

    cdef shared_event(self, KeyValue change, bint wants_previous):
        cdef dict cache = self.with_previous if wants_previous else self.events
        return cache.get(change) or share(cache, change, event_of(change, wants_previous, self.store.compact_revision))

    cdef shared_header(self, revision):
        return self.headers.get(revision) or share(self.headers, revision, self.header_at(revision))


cdef share(dict cache, key, message):
    if len(cache) < SHARED_MAX:
        message = SharedMessage(message)
        cache[key] = message
    return message
