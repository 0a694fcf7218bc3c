"""Notes: what writers say about many things, nearly all of it for the first time.

There are rules for what is said again and again, and none of them is met by the first few notes about a thing that are all different. Those
go from here into a form (``forms.pyx``); everything else goes the general way: it is judged by the rules (``Rules``), and written by ``record``,
which the classes that use these define. The plain twin of the rules is in ``tests/client/event_rules.py``.
"""

from itertools import islice

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from kubesim._core.kernel.calendar cimport micro_text_of, text_of
from kubesim._core.kernel.fingerprint cimport fnv32a
from kubesim._core.support.forms cimport Desk, Filled, Form, fill
from kubesim._core.support.mappings cimport value_in
from kubesim._core.support.texts cimport is_label

cdef extern from "Python.h":
    const char* PyUnicode_AsUTF8AndSize(object text, Py_ssize_t* size) except NULL

cdef enum:
    KNOWN = 4096
    FEW = 64
    EARLY = 9
    TOKENS = 25
    IS_SIMILAR = 1
    IS_SPAM = 2

cdef const char* DIGITS = "0123456789abcdef"

cdef int64_t SIMILAR_INTERVAL_NS = 600_000_000_000
cdef int64_t REFILL_NS = 300_000_000_000

KNOWN_MAX = KNOWN
COMBINED = "(combined from similar events): "


cdef int write_hexadecimal(char* out, uint64_t number) noexcept:
    """Write a number; return how many digits it has."""
    cdef int size = 1, index
    while size < 16 and number >> (4 * size):
        size += 1
    for index in range(size):
        out[index] = DIGITS[number >> (4 * (size - 1 - index)) & 15]
    return size


cdef int64_t offset_of(str source):
    """A writer's own offset below a microsecond, for the names of its notes: a hash of what it is called.

    Upstream relies on its clock never showing a nanosecond twice. In virtual time many things happen in one, and two writers speak about
    one thing in the same one.
    """
    return fnv32a(source.encode()) % 997


cdef class Writer:
    """Gives notes their names and references, and remembers in ``known`` what it said: the last ``KNOWN_MAX`` things, or a few less.

    ``source`` is what the writer is called: no two writers that may speak at the same time should share it.
    ``blank`` has all fields of a note in their order, ``fields`` names those that ``file`` fills in.
    """

    def __init__(
        self, object link not None, str user not None, str source not None, dict blank not None, tuple fields not None
    ):
        self.link = link
        self.user = user
        self.offset_ns = offset_of(source)
        self.known = {}
        self.blank = blank
        self.fields = fields
        self.forms = {}

    cpdef int remember(self, object key, object value) except -1:
        """Have an entry of ``known`` as the last one used; the first few go when they are too many."""
        if self.newest is not key or key not in self.known:
            self.known.pop(key, None)
            self.newest = key
        self.known[key] = value
        if len(self.known) > KNOWN:
            for first in list(islice(self.known, FEW)):  # to find the first one means to pass all that went before
                del self.known[first]
        return 0

    def name(self, str about not None, int64_t now_ns):
        """A new name: ``<about>.<nanoseconds in hex>``, never twice from one writer."""
        return self.next_name(about, now_ns, &self.last_ns).decode()

    cdef bytes next_name(self, str about, int64_t now_ns, int64_t* own_ns):
        """The next name; it is taken when its nanoseconds are kept as ``last_ns``."""
        cdef int64_t next_ns = now_ns + self.offset_ns
        cdef char[16] digits
        cdef int digits_count
        cdef Py_ssize_t size
        cdef const char* text
        cdef char* out
        cdef bytes name
        if next_ns <= self.last_ns:
            next_ns = self.last_ns + 1
        own_ns[0] = next_ns
        text = PyUnicode_AsUTF8AndSize(about, &size)
        digits_count = write_hexadecimal(digits, next_ns)
        name = PyBytes_FromStringAndSize(NULL, size + 1 + digits_count)
        out = PyBytes_AS_STRING(name)
        memcpy(out, text, size)
        out[size] = c"."
        memcpy(out + size + 1, digits, digits_count)
        return name

    cpdef dict refer(self, object thing, str part=""):
        """The reference to a thing or to a part of it; the same dict for the same thing again."""
        cdef dict reference
        cdef object metadata, value
        if self.thing is thing and self.part == part:
            return self.reference
        metadata = thing["metadata"]
        reference = {"kind": thing["kind"]}
        value = value_in(metadata, "namespace")
        if value:
            reference["namespace"] = value
        reference["name"] = metadata["name"]
        value = value_in(metadata, "uid")
        if value:
            reference["uid"] = value
        reference["apiVersion"] = thing["apiVersion"]
        value = value_in(metadata, "resourceVersion")
        if value:
            reference["resourceVersion"] = value
        if part:
            reference["fieldPath"] = part
        self.thing, self.part, self.reference = thing, part, reference
        return reference

    cdef bint is_plain(self, str name) noexcept:
        """Whether a name is a DNS label, as it mostly is, and the same as last time."""
        if name is not self.label:
            if not is_label(name):
                return False
            self.label = name
        return True

    cdef Filled file(self, Desk desk, object metadata, bytes name, tuple values):
        """Fill in the form for a thing's namespace and hand it in; None: nothing is done."""
        cdef object namespace = value_in(metadata, "namespace") or "default"
        cdef Form form = self.forms.get(namespace)
        cdef Filled sheet
        if form is None:
            form = self.forms[namespace] = desk.open(self.user, namespace, self.blank, self.fields)
        sheet = fill(form, name, values, desk.clock.now_ns)
        return sheet if desk.put(sheet) else None

    cpdef bint post(self, object metadata, str name, tuple values) except -1:
        """File a note whose name is taken, if there is a desk for it; False: nothing is done."""
        cdef object desk = self.link.forms
        return desk is not None and self.is_plain(metadata["name"]) and self.file(desk, metadata, name.encode(), values) is not None

    cpdef dict filled(self, object metadata, str name, tuple values):
        """A whole note, to be sent."""
        cdef dict note = self.blank.copy()
        cdef Py_ssize_t index
        note["metadata"] = {"name": name, "namespace": metadata.get("namespace") or "default"}
        for index in range(len(self.fields)):
            note[self.fields[index]] = values[index]
        return note


cdef bint is_said(tuple values, str type_, str reason, str message, str part) except -1:
    """Whether the values of a note are just these."""
    return values[1] == reason and values[2] == message and values[5] == type_ and (value_in(values[0], "fieldPath") or "") == part


cdef class Rules:
    """What is known of a thing once it was not enough to note the first events about it: equal ones, and from the 10th on the limits.

    The 10th different message of one type and reason within 600 s of the last is one of many, and so are those after it. A thing has 25 tokens,
    of which it gets back one every 300 s; a note without one is too many.
    """

    def __init__(self, list filed not None):
        cdef Filled sheet
        cdef tuple key
        self.early = []
        self.equal = {}
        self.similar = {}
        for sheet in filed:
            reference, reason, message, first, _, type_ = sheet.values
            key = (type_, reason, message, value_in(reference, "fieldPath") or "")
            self.early.append((key, sheet.time_ns))
            self.equal[key] = (1, first, sheet.name)

    cdef int judge(self, tuple key, int64_t now_ns) except -1:
        """Whether one more note is one of many similar ones, and whether it is one too many. The first few are neither, and need no limits."""
        cdef list early = self.early
        if early is not None:
            if len(early) < EARLY:
                early.append((key, now_ns))
                return 0
            self.early = None
            self.level_ns, self.level_time_ns = TOKENS * REFILL_NS, early[0][1]
            for known, time_ns in early:
                self.limit(known, time_ns)
        return self.limit(key, now_ns)

    cdef int limit(self, tuple key, int64_t now_ns) except -1:
        cdef tuple group = key[:2], known = self.similar.get(group)
        cdef dict messages = {} if known is None or now_ns - <int64_t> known[1] > SIMILAR_INTERVAL_NS else known[0]
        cdef int verdict = 0
        messages[key[2]] = None
        self.similar[group] = (messages, now_ns)
        if len(messages) > EARLY:
            del messages[next(iter(messages))]
            verdict = IS_SIMILAR
        self.level_ns = min(TOKENS * REFILL_NS, self.level_ns + now_ns - self.level_time_ns)
        self.level_time_ns = now_ns
        if self.level_ns < REFILL_NS:
            return verdict | IS_SPAM
        self.level_ns -= REFILL_NS
        return verdict


cdef class Notes(Writer):
    """Notes that are counted when they come again, and of which one thing gets a limited number.

    ``known`` has a list of the first notes about each thing, as they were filed, or, once that was not enough, its ``Rules``.
    """

    def record(self, thing, type_, reason, message, part, name, first, count):
        """Write a note under a name: a new one, or the same again, ``count`` times since ``first``."""
        raise NotImplementedError

    def event(self, object thing, str type_ not None, str reason not None, str message not None, str field_path not None=""):
        """Note an event about an object. ``type_`` is Normal or Warning; ``field_path`` names a part, ``spec.containers{app}``."""
        self.tell(thing, type_, reason, message, field_path)

    def events(self, object thing, str field_path not None, *events):
        """Note several events, (type, reason, message) of each, about one part of an object."""
        cdef str type_, reason, message
        for type_, reason, message in events:
            self.tell(thing, type_, reason, message, field_path)

    cdef int tell(self, object thing, str type_, str reason, str message, str part) except -1:
        cdef object desk = self.link.forms
        if desk is None:
            self.weigh(thing, type_, reason, message, part, self.link.now_ns)
        elif not self.note(desk, thing, type_, reason, message, part):
            self.weigh(thing, type_, reason, message, part, (<Desk> desk).clock.now_ns)
        return 0

    cdef int weigh(self, object thing, str type_, str reason, str message, str part, int64_t now_ns) except -1:
        """Judge a note by all rules; it is written if it is not one too many."""
        cdef object metadata = thing["metadata"], name = metadata["name"], about = value_in(metadata, "uid") or name
        cdef object known = value_in(self.known, about)
        cdef Rules rules = known if type(known) is Rules else Rules(known or [])
        cdef tuple key = (type_, reason, message, part)
        cdef int verdict = rules.judge(key, now_ns)
        self.remember(about, rules)
        if verdict & IS_SIMILAR:
            key = (type_, reason)
        count, first, own_name = rules.equal.get(key) or (0, "", "")
        if not count:
            first, own_name = text_of(now_ns), self.name(name, now_ns)
            if len(rules.equal) >= KNOWN:
                rules.equal.clear()  # somebody says 4096 different things about one object: it may well begin again
        rules.equal[key] = (count + 1, first, own_name)
        if not verdict & IS_SPAM:
            self.record(thing, type_, reason, COMBINED + message if verdict & IS_SIMILAR else message, part, own_name, first, count + 1)
        return 0

    cdef bint note(self, Desk desk, object thing, str type_, str reason, str message, str part) except -1:
        """File a note if no rule can say anything about it; False: nothing is done."""
        cdef object metadata = thing["metadata"]
        cdef str name = metadata["name"], now
        cdef bytes own_name
        cdef object about = value_in(metadata, "uid") or name, early = value_in(self.known, about)
        cdef int64_t own_ns
        cdef Filled sheet
        if early is not None:
            if type(early) is not list or len(<list> early) >= EARLY:
                return False
            for sheet in <list> early:
                if is_said(sheet.values, type_, reason, message, part):
                    return False
        if not self.is_plain(name):
            return False
        own_name = self.next_name(name, desk.clock.now_ns, &own_ns)
        now = text_of(desk.clock.now_ns)
        sheet = self.file(desk, metadata, own_name, (self.refer(thing, part), reason, message, now, now, type_))
        if sheet is None:
            return False
        self.last_ns = own_ns
        if early is None:
            early = []
        (<list> early).append(sheet)
        if self.newest is not about:
            self.remember(about, early)
        return True


cdef class SeriesNotes(Writer):
    """Notes that are a series when they come again soon."""

    def event(self, object thing, str type_ not None, str reason not None, str message not None, str action not None):
        """Note an event about an object, and what the component did (``action``: Binding, Scheduling)."""
        cdef object desk = self.link.forms
        if desk is None or not self.note(desk, thing, type_, reason, message, action):
            self.record(thing, type_, reason, message, action)

    cdef bint note(self, Desk desk, object thing, str type_, str reason, str message, str action) except -1:
        """File a note that was not made before; False: nothing is done."""
        cdef object metadata = thing["metadata"]
        cdef str name = metadata["name"]
        cdef bytes own_name
        cdef tuple key = (value_in(metadata, "uid") or "", name, type_, reason, action, message)
        cdef int64_t own_ns, now_ns = desk.clock.now_ns
        if key in self.known or not self.is_plain(name):
            return False
        own_name = self.next_name(name, now_ns, &own_ns)
        if self.file(desk, metadata, own_name, (self.refer(thing), reason, message, type_, micro_text_of(now_ns), action)) is None:
            return False
        self.last_ns = own_ns
        self.remember(key, (1, now_ns, own_name.decode()))
        return True
