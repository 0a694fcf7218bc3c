"""The Event correlator: counts repeats, aggregates similar Events and drops spam before they reach the apiserver.

Upstream: client-go/tools/record/events_cache.go. The reference implementation is in ``tests/client/event_rules.py``.
"""

from itertools import islice

from libc.stdint cimport int64_t

from kubesim._core.kernel.calendar cimport micro_text_of, text_of
from kubesim._core.kernel.fingerprint cimport fnv32a
from kubesim._core.support.events cimport EventSink, EventTemplate, LazyEvent, lazy_event
from kubesim._core.support.mappings cimport value_in
from kubesim._core.support.texts cimport is_label

cdef enum:
    CACHE_SIZE = 4096
    EVICTED_TOGETHER = 64
    SIMILAR_MAX = 9
    BURST = 25

cdef int64_t SIMILAR_INTERVAL_NS = 600_000_000_000
cdef int64_t SERIES_INTERVAL_NS = 360_000_000_000
cdef int64_t REFILL_NS = 300_000_000_000
cdef int64_t IDLE_NS = 21_600_000_000_000  # six hours: the Events have expired, and the spam filter has refilled

COMBINED = "(combined from similar events): "


cdef class Recorder:
    """Names, builds and sends the Events of ``source``. ``blank`` and ``fields`` are those of an ``EventTemplate``."""

    cdef readonly object link
    cdef readonly str user
    cdef dict cache, blank, templates
    cdef tuple fields
    cdef int64_t offset_ns, last_ns, swept_ns
    cdef EventSink sink
    cdef object obj  # the last involved object, with its field path and reference
    cdef str field_path
    cdef dict reference

    def __init__(self, link not None, str user not None, str source not None, dict blank not None, tuple fields not None):
        self.link = link
        self.user = user
        self.blank = blank
        self.fields = fields
        self.cache = {}
        self.templates = {}
        # Upstream's names rely on a clock that never repeats. In virtual time two sources report on one object in the same nanosecond.
        self.offset_ns = fnv32a(source.encode()) % 997

    cdef int64_t begin(self) except -1:
        """Look up the link's sink, which is absent while the link is paused, and return the time."""
        self.sink = getattr(self.link, "event_sink", None)
        cdef int64_t now_ns = self.link.now_ns if self.sink is None else self.sink.clock.now_ns
        if now_ns - self.swept_ns >= IDLE_NS:
            self.sweep(now_ns)
        return now_ns

    cdef int sweep(self, int64_t now_ns) except -1:
        """Drop the entries that were not used since the last sweep. The key None marks that moment in the cache's order.

        Every kubelet has such a cache, so idle entries would add up.
        """
        if None in self.cache:
            self.cache = dict(islice(self.cache.items(), list(self.cache).index(None) + 1, None))
        self.cache[None], self.swept_ns = None, now_ns
        return 0

    cdef int remember(self, key, value) except -1:
        """Put an entry into the LRU cache."""
        self.cache.pop(key, None)
        self.cache[key] = value
        if len(self.cache) > CACHE_SIZE:
            for oldest in list(islice(self.cache, EVICTED_TOGETHER)):  # finding a dict's first key scans past all deleted ones
                del self.cache[oldest]
        return 0

    cdef str new_name(self, metadata, int64_t now_ns):
        self.last_ns = max(self.last_ns + 1, now_ns + self.offset_ns)
        return f"{metadata['name']}.{self.last_ns:x}"

    cdef dict refer(self, object obj, str field_path):
        """The involvedObject of an Event; consecutive Events about one object share the dict."""
        cdef dict reference
        cdef object metadata, value
        if self.obj is obj and self.field_path == field_path:
            return self.reference
        metadata = obj["metadata"]
        reference = {"kind": obj["kind"]}
        value = value_in(metadata, "namespace")
        if value:
            reference["namespace"] = value
        reference["name"] = metadata["name"]
        value = value_in(metadata, "uid")
        if value:
            reference["uid"] = value
        reference["apiVersion"] = obj["apiVersion"]
        value = value_in(metadata, "resourceVersion")
        if value:
            reference["resourceVersion"] = value
        if field_path:
            reference["fieldPath"] = field_path
        self.obj, self.field_path, self.reference = obj, field_path, reference
        return reference

    cdef LazyEvent build(self, metadata, str name, tuple values, int64_t now_ns):
        namespace = value_in(metadata, "namespace") or "default"
        template = self.templates.get(namespace)
        if template is None:
            template = self.templates[namespace] = EventTemplate(self.user, namespace, self.blank, self.fields)
        return lazy_event(template, name.encode(), is_label(metadata["name"]), values, now_ns)

    cdef int send(self, LazyEvent event) except -1:
        if self.sink is None or not self.sink.put(event):
            self.link.send(event.request())
        return 0


cdef tuple key_of(LazyEvent event):
    """(type, reason, message, field path): what equal Events about one object share."""
    return event.values[5], event.values[1], event.values[2], value_in(event.values[0], "fieldPath") or ""


cdef class History:
    """The correlation state of one object, replayed from its ``first`` Events."""

    cdef dict equal                 # key -> (count, firstTimestamp, name)
    cdef dict similar               # (type, reason) -> (messages, time of the last)
    cdef int64_t level_ns, level_time_ns  # a token bucket; each token is worth REFILL_NS

    def __init__(self, tuple first not None):
        cdef LazyEvent event = first[0]
        self.equal, self.similar = {}, {}
        self.level_ns, self.level_time_ns = BURST * REFILL_NS, event.time_ns
        for event in first:
            self.equal[key_of(event)] = (1, event.values[3], event.name)
            self.is_aggregated(key_of(event), event.time_ns)
            self.take_token(event.time_ns)

    cdef bint is_aggregated(self, tuple key, int64_t now_ns) except -1:
        """Note a message; return whether it is the 10th distinct one of its type and reason, each within 600 s of the last."""
        cdef tuple known = self.similar.get(key[:2])
        cdef dict messages = {} if known is None or now_ns - <int64_t> known[1] > SIMILAR_INTERVAL_NS else known[0]
        messages[key[2]] = None
        self.similar[key[:2]] = (messages, now_ns)
        if len(messages) <= SIMILAR_MAX:
            return False
        del messages[next(iter(messages))]
        return True

    cdef bint take_token(self, int64_t now_ns) except -1:
        self.level_ns = min(BURST * REFILL_NS, self.level_ns + now_ns - self.level_time_ns)
        self.level_time_ns = now_ns
        if self.level_ns < REFILL_NS:
            return False
        self.level_ns -= REFILL_NS
        return True


cdef bint is_unaffected(tuple first, tuple key) except -1:
    """Whether no rule can apply to one more Event: the earlier ones are few, and all differ from it."""
    cdef LazyEvent event
    for event in first:
        if event.values[1] == key[1] and key_of(event) == key:
            return False
    return len(first) < SIMILAR_MAX


cdef class Correlator(Recorder):
    """Records core/v1 Events; a subclass defines ``repeated(event)``. The cache holds an object's first Events, and later its ``History``."""

    def event(self, obj, str type_ not None, str reason not None, str message not None, str field_path not None=""):
        """Record an Event about an object. ``type_`` is Normal or Warning; ``field_path`` names a part, ``spec.containers{app}``."""
        self.correlate(obj, (type_, reason, message, field_path))

    def events(self, obj, str field_path not None, *events):
        """Record several Events, each (type, reason, message), about one part of an object."""
        for type_, reason, message in events:
            self.correlate(obj, (type_, reason, message, field_path))

    cdef int correlate(self, obj, tuple key) except -1:
        cdef int64_t now_ns = self.begin()
        cdef History history = None
        type_, reason, message, field_path = key
        metadata = obj["metadata"]
        about = value_in(metadata, "uid") or metadata["name"]
        known = self.cache.get(about, ())
        count, first, name = 0, text_of(now_ns), ""
        if type(known) is History or not is_unaffected(known, key):
            history = known if type(known) is History else History(known)
            if history.is_aggregated(key, now_ns):
                key, message = key[:2], COMBINED + message
            count, first, name = history.equal.get(key, (count, first, name))
        name = name or self.new_name(metadata, now_ns)
        event = self.build(metadata, name, (self.refer(obj, field_path), reason, message, first, text_of(now_ns), type_), now_ns)
        self.remember(about, history or known + (event,))
        if history is not None:
            if not count and len(history.equal) >= CACHE_SIZE:
                history.equal.clear()
            history.equal[key] = (count + 1, first, name)
            if not history.take_token(now_ns):
                return 0
        if not count:
            return self.send(event)
        self.repeated({**event.request().obj, "count": count + 1})
        return 0


cdef class SeriesCorrelator(Recorder):
    """Records events.k8s.io Events; a subclass defines ``series_began(namespace, name)``. Equal ones within 6 minutes form a series."""

    def event(self, obj, str type_ not None, str reason not None, str message not None, str action not None):
        """Record an Event about an object, and what the component did (``action``: Binding, Scheduling)."""
        cdef int64_t now_ns = self.begin()
        metadata = obj["metadata"]
        key = (value_in(metadata, "uid") or "", metadata["name"], type_, reason, action, message)
        count, last_ns, name = self.cache.get(key, (0, 0, ""))
        if not count or now_ns - <int64_t> last_ns > SERIES_INTERVAL_NS:
            count, name = 0, self.new_name(metadata, now_ns)
        self.remember(key, (count + 1, now_ns, name))
        if not count:
            self.send(self.build(metadata, name, (self.refer(obj, ""), reason, message, type_, micro_text_of(now_ns), action), now_ns))
        elif count == 1:
            self.series_began(value_in(metadata, "namespace") or "default", name)
