"""The Event correlator: counts repeats, aggregates similar Events and drops spam before they reach the apiserver.

Three rules apply to the core/v1 Events about one object. A repeated Event updates the ``count`` of the first one. From the 10th distinct
message of one type and reason on, Events are combined into one. A token bucket (the spam filter) allows a burst of 25 Events, and then one
every 5 minutes. Each type has its own bucket, so Normal Events cannot crowd out Warnings.

The recorders in ``client/events.py`` subclass these classes. A new Event is a ``LazyEvent``: a shared template and the values
that vary, from which the Event's dict is built only when it is needed.

Upstream: client-go/tools/record/events_cache.go. The reference implementation is in ``tests/client/event_rules.py``.
"""

from itertools import islice

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_AsUTF8AndSize
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy

from kubesim._core.api.texts cimport is_dns_label
from kubesim._core.apiserver.events cimport EventSink, EventTemplate, LazyEvent, Reference, reference_to
from kubesim._core.kernel.calendar cimport rfc3339
from kubesim._core.kernel.fingerprint cimport fnv32a

cdef extern from "Python.h":
    void PyObject_GC_UnTrack(void* container)

cdef enum:
    CACHE_SIZE = 4096
    EVICTED_TOGETHER = 64   # entries that a full cache evicts at a time
    SIMILAR_MAX = 9         # distinct messages of one type and reason before Events are aggregated
    BURST = 25              # the size of the spam filter's token bucket, per object

cdef int64_t SIMILAR_INTERVAL_NS = 600_000_000_000  # after a longer gap, the count of similar Events restarts
cdef int64_t SERIES_INTERVAL_NS = 360_000_000_000  # after a longer gap, an equal Event starts a new series
cdef int64_t REFILL_NS = 300_000_000_000  # the spam filter gains one token in this time
cdef int64_t IDLE_NS = 21_600_000_000_000  # after six idle hours an object's Events have expired, and its spam filter has refilled

COMBINED = "(combined from similar events): "


cdef bytes event_name(str object_name, uint64_t time_ns):
    """Return ``f"{object_name}.{time_ns:x}".encode()``."""
    cdef const char* digits = b"0123456789abcdef"
    cdef char[17] suffix
    cdef Py_ssize_t size, start = 17
    cdef const char* text = PyUnicode_AsUTF8AndSize(object_name, &size)
    while time_ns:
        start -= 1
        suffix[start] = digits[time_ns & 15]
        time_ns >>= 4
    start -= 1
    suffix[start] = c"."
    cdef bytes name = PyBytes_FromStringAndSize(NULL, size + 17 - start)
    memcpy(PyBytes_AS_STRING(name), text, size)
    memcpy(PyBytes_AS_STRING(name) + size, suffix + start, 17 - start)
    return name


cdef class Recorder:
    """The base class of the correlators: it names, builds and sends the Events of the component ``source``.

    ``link`` is the component's API client, and ``user`` is the API user that creates the Events. ``prototype`` is an Event with every
    field. An ``EventTemplate`` combines it with a namespace.
    """

    cdef readonly object link
    cdef readonly str user
    cdef dict cache  # the correlation state, least recently used first
    cdef dict prototype
    cdef dict templates  # namespace -> EventTemplate
    # An Event's name ends in a timestamp. These are the offset that this source adds to it, and the last timestamp that it has used.
    cdef int64_t name_offset_ns, last_name_ns
    cdef int64_t swept_ns  # the time of the last ``sweep``
    cdef EventSink sink  # a fast path into the apiserver that stores Events without a create request; may be None
    # What ``set_subject`` has derived from its last arguments, which consecutive Events often share.
    cdef object obj
    cdef str field_path
    cdef Reference involved
    cdef EventTemplate template
    cdef bint has_valid_name

    def __init__(self, link not None, str user not None, str source not None, dict prototype not None):
        self.link = link
        self.user = user
        self.prototype = prototype
        self.cache = {}
        self.templates = {}
        # Upstream makes Event names unique with a nanosecond timestamp. In virtual time two sources can report on one object in the same
        # nanosecond, so each source adds its own offset: a hash of its name, reduced to less than a microsecond.
        self.name_offset_ns = fnv32a(source.encode()) % 997

    cdef int64_t begin_event(self) except -1:
        """Refresh ``sink``, which is None while the API client is paused, sweep the cache if that is due, and return the time."""
        self.sink = getattr(self.link, "event_sink", None)
        cdef int64_t now_ns = self.link.now_ns if self.sink is None else self.sink.clock.now_ns
        if now_ns - self.swept_ns >= IDLE_NS:
            self.sweep(now_ns)
        return now_ns

    cdef int sweep(self, int64_t now_ns) except -1:
        """Drop the entries that were not used since the last sweep. Every kubelet has such a cache, so idle entries would add up.

        Each sweep appends a marker with the key None. Entries move to the end when they are used, so those before the marker are idle.
        """
        if None in self.cache:
            self.cache = dict(islice(self.cache.items(), list(self.cache).index(None) + 1, None))
        self.cache[None] = None
        self.swept_ns = now_ns
        return 0

    cdef int cache_put(self, key, value) except -1:
        """Put an entry into the LRU cache."""
        self.cache.pop(key, None)
        self.cache[key] = value
        if len(self.cache) > CACHE_SIZE:
            # Evict in bulk, because finding a dict's first key scans past all deleted keys.
            for oldest in list(islice(self.cache, EVICTED_TOGETHER)):
                del self.cache[oldest]
        return 0

    cdef int set_subject(self, object obj, str field_path) except -1:
        """Set the object, and its part, that the next Events are about."""
        if obj is self.obj and field_path == self.field_path:
            return 0
        self.involved = reference_to(obj, field_path)
        self.obj, self.field_path = obj, field_path
        self.has_valid_name = is_dns_label(self.involved.name)  # the Event's name is then certain to be valid
        namespace = self.involved.namespace or "default"
        self.template = self.templates.get(namespace)
        if self.template is None:
            self.template = self.templates[namespace] = EventTemplate(self.user, namespace, self.prototype)
        return 0

    cdef LazyEvent unnamed_event(self, obj, str field_path, str type_, str reason, str message):
        cdef LazyEvent event = LazyEvent.__new__(LazyEvent)
        event.time_ns = self.begin_event()
        self.set_subject(obj, field_path)
        event.template, event.involved, event.has_valid_name = self.template, self.involved, self.has_valid_name
        event.type, event.reason, event.message, event.action = type_, reason, message, ""
        return event

    cdef bytes new_name(self, LazyEvent event):
        self.last_name_ns = max(self.last_name_ns + 1, event.time_ns + self.name_offset_ns)
        return event_name(event.involved.name, self.last_name_ns)

    cdef int send(self, LazyEvent event) except -1:
        if self.sink is None or not self.sink.put(event):
            self.link.send(event.request())
        return 0


cdef tuple repeat_key_of(LazyEvent event):
    """Return (type, reason, message, field path). Events about one object are repeats of each other if these are equal."""
    return event.type, event.reason, event.message, event.involved.field_path


cdef class History:
    """The correlation state of one object. It is created only when a rule may apply, by replaying the object's Events so far."""

    cdef dict repeats               # ``repeat_key_of`` an Event -> (count, the time of the first, name as bytes)
    cdef dict similar               # (type, reason) -> (the distinct messages, the time of the last one)
    cdef dict full_ns               # type -> the time at which its token bucket is full again

    def __init__(self, list first_events not None):
        cdef LazyEvent event
        self.repeats, self.similar, self.full_ns = {}, {}, {}
        for event in first_events:
            self.repeats[repeat_key_of(event)] = (1, event.time_ns, event.key[event.name_start :])
            self.is_aggregated(repeat_key_of(event), event.time_ns)  # called only to record the message
            self.take_token(event)

    cdef bint is_aggregated(self, tuple key, int64_t now_ns) except -1:
        """Record the message of an Event whose ``repeat_key_of`` is ``key``, and return whether the Event must be aggregated.

        Aggregation begins with the 10th distinct message of one type and reason. The count restarts after 600 s without such an Event.
        """
        cdef dict messages
        cdef int64_t last_ns
        type_, reason, message, _ = key
        messages, last_ns = self.similar.get((type_, reason)) or ({}, now_ns)
        if now_ns - last_ns > SIMILAR_INTERVAL_NS:
            messages = {}
        messages[message] = None
        self.similar[type_, reason] = (messages, now_ns)
        if len(messages) <= SIMILAR_MAX:
            return False
        del messages[next(iter(messages))]
        return True

    cdef bint take_token(self, LazyEvent event) except -1:
        cdef int64_t full_ns = self.full_ns.get(event.type, event.time_ns)
        full_ns = max(full_ns, event.time_ns) + REFILL_NS
        if full_ns - event.time_ns > BURST * REFILL_NS:
            return False
        self.full_ns[event.type] = full_ns
        return True


cdef bint is_exempt_from_rules(list first_events, LazyEvent event) except -1:
    """Whether an Event can be sent as it is: its object has few earlier Events, and it repeats none."""
    cdef LazyEvent earlier
    for earlier in first_events:
        if earlier.reason == event.reason and earlier.message == event.message and repeat_key_of(earlier) == repeat_key_of(event):
            return False
    return len(first_events) < SIMILAR_MAX


cdef class Correlator(Recorder):
    """Records core/v1 Events. A subclass defines ``on_repeat(event)``, which sends the update of an Event that has recurred.

    The cache maps each object to the list of its Events so far. Once a rule may apply, a ``History`` replaces the list.
    """

    def event(self, obj, str type_ not None, str reason not None, str message not None, str field_path not None=""):
        """Record an Event about an object. ``type_`` is Normal or Warning; ``field_path`` names a part, ``spec.containers{app}``."""
        self.correlate(self.unnamed_event(obj, field_path, type_, reason, message))

    def events(self, obj, str field_path not None, *events):
        """Record several Events, each (type, reason, message), about one part of an object."""
        for type_, reason, message in events:
            self.correlate(self.unnamed_event(obj, field_path, type_, reason, message))

    cdef int correlate(self, LazyEvent event) except -1:
        object_id = event.involved.uid or event.involved.name
        cached = self.cache.get(object_id)
        if cached is None:
            cached = []
            PyObject_GC_UnTrack(<void*> cached)  # Events are in no cycle
        elif type(cached) is list and not is_exempt_from_rules(cached, event):
            cached = History(cached)
        self.cache_put(object_id, cached)
        if type(cached) is History:
            return self.apply_rules(cached, event)
        event.key = self.new_name(event)
        (<list> cached).append(event)
        return self.send(event)

    cdef int apply_rules(self, History history, LazyEvent event) except -1:
        """Apply the three rules to an Event, and send it unless it is spam."""
        cdef tuple key = repeat_key_of(event)
        if history.is_aggregated(key, event.time_ns):
            key = (event.type, event.reason)  # aggregated Events count as repeats regardless of their message
            event.message = COMBINED + event.message
        count, first_ns, event.key = history.repeats.get(key) or (0, event.time_ns, self.new_name(event))
        if not count and len(history.repeats) >= CACHE_SIZE:
            history.repeats.clear()
        history.repeats[key] = (count + 1, first_ns, event.key)
        if not history.take_token(event):
            return 0
        if not count:
            return self.send(event)
        self.on_repeat({**event.request().obj, "firstTimestamp": rfc3339(first_ns), "count": count + 1})
        return 0


cdef class SeriesCorrelator(Recorder):
    """Records events.k8s.io Events. Equal Events within 6 minutes of each other form a series.

    A subclass defines ``on_series_start(namespace, name)``, which is called at the second Event of a series.
    """

    def event(self, obj, str type_ not None, str reason not None, str message not None, str action not None):
        """Record an Event about an object, and what the component did (``action``: Binding, Scheduling)."""
        cdef LazyEvent event = self.unnamed_event(obj, "", type_, reason, message)
        key = (event.involved.uid, event.involved.name, type_, reason, action, message)
        count, last_ns, name = self.cache.get(key, (0, 0, b""))
        if not count or event.time_ns - <int64_t> last_ns > SERIES_INTERVAL_NS:
            count, name = 0, self.new_name(event)
        self.cache_put(key, (count + 1, event.time_ns, name))
        event.key, event.action = name, action
        if not count:
            self.send(event)
        elif count == 1:
            self.on_series_start(event.template.namespace, event.name)
