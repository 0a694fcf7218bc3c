# cython: overflowcheck=False
"""Forms: new objects that differ in a few fields only, put into a store one after the other.

Half of all writes of a simulated cluster are notes that the same writers make about one thing after the other. What is equal in them is a form;
one more of them is what was filled in, an identity, a put and a record in the trace. Few are ever read, so the object is made when somebody
does. The general way of an object into the store does the same in the same order, and is the twin.

Who fills in forms sees a ``Desk``. That of a server which has the store is an ``Office``. Where the server is elsewhere it is an ``Outbox``, whose
sheets are sent, and the office there works on them.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t
from libc.string cimport memcpy

from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.kernel.calendar cimport text_of
from kubesim._core.kernel.fingerprint cimport INTEGER, SEQUENCE, TEXT, Fingerprint, entry, joined, mapping, of_bytes
from kubesim._core.kernel.trace cimport Trace
from kubesim._core.store.key_index cimport Entry
from kubesim._core.kernel.random cimport Stream, uuid_text, write_uuid
from kubesim._core.store.records cimport Draft, KeyValue, value_of
from kubesim._core.store.revision_store cimport RevisionStore
from kubesim._core.support.tally cimport Follower

cdef enum:
    KEYS_MAX = 1_000  # a lease that has had more looks them through now and then


cdef inline uint64_t of_text(const char* text, Py_ssize_t size) noexcept:
    """The word of a text in ASCII."""
    return of_bytes(TEXT, <const uint8_t*> text, size)


cdef uint64_t of_number(uint64_t number) noexcept:
    """The word of a number's text."""
    cdef char[20] digits
    cdef int start = 20
    while start == 20 or number:
        start -= 1
        digits[start] = <char> (c"0" + number % 10)
        number //= 10
    return of_text(digits + start, 20 - start)


cdef class Form:
    """What the objects of one writer have in common.

    ``blank`` is an object with all its fields in their order, ``fields`` names those that are filled in; ``metadata`` is made from
    ``namespace``, the name and what the server gives.
    """

    def __init__(self, str user not None, str resource not None, str namespace not None, dict blank not None, tuple fields not None):
        if len(fields) > FIELDS_MAX:
            raise ValueError(f"fields are {len(fields)}; expected at most {FIELDS_MAX}")
        self.user = user
        self.resource = resource
        self.namespace = namespace
        self.blank = blank
        self.fields = fields
        self.what = (user, "create", resource, "")

    cdef int learn_words(self, Fingerprint fingerprint) except -1:
        """Find out the words of what is the same in all objects."""
        cdef Py_ssize_t index
        for index in range(len(self.fields)):
            self.fields_words[index] = fingerprint.word_of(self.fields[index])
        self.who, self.verb, self.where = fingerprint.word_of(self.user), fingerprint.word_of("create"), fingerprint.word_of(self.resource)
        self.namespace_entry = fingerprint.entry("namespace", self.namespace)
        for field, value in self.blank.items():
            if field != "metadata" and field not in self.fields:
                self.entries += fingerprint.entry(field, value)
        return 0


@cython.final
@cython.no_gc
cdef class Filled(Draft):
    """A form that was filled in, a sheet: a fifth of the memory of its object. Once stored it shares the key, which ends with its name."""

    @property
    def name(self):
        """The name of the object."""
        return self.place[self.place.rfind(b"/") + 1 :].decode("ascii")

    def whole(self):
        """The object as it goes the general way: before the server has given anything."""
        cdef Form form = self.form
        return {**form.blank, "metadata": {"name": self.name, "namespace": form.namespace}, **dict(zip(form.fields, self.values, strict=True))}

    cdef dict metadata(self, int64_t revision):
        return {
            "name": self.name, "namespace": self.form.namespace, "uid": uuid_text(self.uid), "resourceVersion": f"{revision}",
            "creationTimestamp": text_of(self.time_ns),
        }

    cdef object made(self, int64_t revision):
        cdef dict obj = self.form.blank.copy()
        cdef Py_ssize_t index
        obj["metadata"] = self.metadata(revision)
        for index in range(len(self.values)):
            obj[self.form.fields[index]] = self.values[index]
        return obj

    cdef uint64_t word(self, Fingerprint fingerprint, int64_t revision) except? 0:
        """The word of the stored object, without making it."""
        cdef Form form = self.form
        cdef char[36] uid
        cdef Py_ssize_t index, start = PyBytes_GET_SIZE(form.start)
        cdef uint64_t entries = form.namespace_entry
        entries += entry(fingerprint.word_of("name"), of_text(PyBytes_AS_STRING(self.place) + start, PyBytes_GET_SIZE(self.place) - start))
        write_uuid(uid, self.uid)
        entries += entry(fingerprint.word_of("uid"), of_text(uid, 36))
        entries += entry(fingerprint.word_of("resourceVersion"), of_number(revision))
        entries += fingerprint.entry("creationTimestamp", text_of(self.time_ns))
        entries = form.entries + entry(fingerprint.word_of("metadata"), mapping(5, entries))
        if form.subject is not self.values[0]:  # else the last object spoke of the same thing
            form.subject, form.subject_word = self.values[0], fingerprint.word_of(self.values[0])
        entries += entry(form.fields_words[0], form.subject_word)
        for index in range(1, len(self.values)):
            entries += entry(form.fields_words[index], fingerprint.word_of(self.values[index]))
        return mapping(len(form.blank), entries)

    cdef object constant(self, str field):
        return self.form.blank[field]


cdef Filled fill(Form form, bytes place, tuple values, int64_t now_ns):
    """Fill in a form."""
    cdef Filled sheet = Filled.__new__(Filled)
    sheet.form, sheet.place, sheet.values, sheet.time_ns = form, place, values, now_ns
    return sheet


cdef class Lease:
    """The number of a lease that serves many objects: so many times, and until a time."""

    def __init__(self, Agenda clock not None):
        self.clock = clock

    cpdef int64_t current(self) except -1:
        """The number for one more object written now; 0: it has served its time, a new one is needed."""
        if self.left <= 0 or self.clock.now_ns > self.until_ns:
            return 0
        self.left -= 1
        return self.number

    def serve(self, int64_t number, int64_t times, int64_t until_ns):
        """Let another lease serve from now on."""
        self.number, self.left, self.until_ns = number, times, until_ns


cdef class Desk:
    """Where the forms for one resource are handed in."""

    def __init__(self, str resource not None, Agenda clock not None):
        self.resource = resource
        self.clock = clock

    def open(self, str user not None, str namespace not None, dict blank not None, tuple fields not None):
        """A form of ``user`` for objects in a namespace."""
        return Form(user, self.resource, namespace, blank, fields)

    cdef bint put(self, Filled sheet) except -1:
        """Hand in an object with a valid name of ASCII; False: nothing is done, it has to go the general way."""
        raise NotImplementedError


cdef class Outbox(Desk):
    """The desk of a server elsewhere: what is handed in waits as sheets. ``on_first()`` is called for the first one."""

    def __init__(self, str resource not None, Agenda clock not None, object on_first not None):
        super().__init__(resource, clock)
        self.on_first = on_first
        self.sheets = []

    def close(self):
        """Begin anew: the sheets that are here have been sent."""
        self.sheets = []

    cdef bint put(self, Filled sheet) except -1:
        self.sheets.append(sheet)
        if len(self.sheets) == 1:
            self.on_first()
        return True


cdef class Office(Desk):
    """The server's part of the work. Who extends it defines ``admits`` and ``told``.

    Keys begin with ``prefix`` and the namespace. Objects are written under ``lease``, one of ``leases`` (None: they are elsewhere).
    ``compactor`` is told of a write when it waits for one (``is_armed`` is false). ``followers`` hear of every object: a ``Follower`` needs no
    more than its name, for all others there is ``told``.
    """

    def __init__(
        self, str resource not None, str prefix not None, RevisionStore store not None, Trace trace not None, Stream uids not None,
        Agenda clock not None, Lease lease not None, object leases, object compactor not None, list followers not None,
    ):
        super().__init__(resource, clock)
        self.prefix = prefix
        self.store = store
        self.trace = trace
        self.uids = uids
        self.lease = lease
        self.leases = leases
        self.holders = {} if leases is None else leases.by_id
        self.compactor = compactor
        self.followers = followers
        self.permit = object()

    def changed(self):
        """Ask ``admits`` again for each form: what is admitted may have changed."""
        self.permit = object()

    def admits(self, Form form not None):
        """Whether objects of a form are stored just as they are filled in, until something changes."""
        raise NotImplementedError

    def told(self, object follower, Form form not None, str name not None, dict obj not None, int64_t revision):
        """Tell a follower of an object that was stored."""
        raise NotImplementedError

    cdef bint takes(self, Form form) except -1:
        """``admits``, remembered."""
        if form.permit is not self.permit:
            if not self.admits(form):
                return False
            form.start = f"{self.prefix}{form.namespace}/".encode()
            form.permit = self.permit
        return True

    cdef bint put(self, Filled sheet) except -1:
        """Store an object at once: the store is here."""
        cdef bytes key
        cdef list keys
        cdef KeyValue record
        cdef Entry* entry
        cdef int64_t lease, revision
        cdef object holder
        if not self.takes(sheet.form):
            return False
        key = self.key_of(sheet)
        record = KeyValue.__new__(KeyValue)  # before the entry is looked up, see ``write``
        entry = self.store.index.find(key)
        if entry is not NULL and (<KeyValue> entry.newest).version:
            return False
        lease = self.lease.current()
        holder = self.holders.get(lease)
        if holder is None:
            return False
        sheet.place = key
        self.uids.draw_uuid(sheet.uid)
        revision = self.store.write(record, entry, key, sheet, lease, False)
        keys = holder.keys
        if len(keys) < KEYS_MAX:
            keys.append(key)
        else:
            self.leases.attach(holder, key)
        self.trace_write(sheet, revision)
        self.tell(sheet, record, revision)
        return True

    cdef bytes key_of(self, Filled sheet):
        cdef Py_ssize_t start = PyBytes_GET_SIZE(sheet.form.start), size = PyBytes_GET_SIZE(sheet.place)
        cdef bytes key = PyBytes_FromStringAndSize(NULL, start + size)
        memcpy(PyBytes_AS_STRING(key), PyBytes_AS_STRING(sheet.form.start), start)
        memcpy(PyBytes_AS_STRING(key) + start, PyBytes_AS_STRING(sheet.place), size)
        return key

    cdef int trace_write(self, Filled sheet, int64_t revision) except -1:
        """Trace the write of an object with its key, as ``ApiServer.committed`` does: by its word, without making the record."""
        cdef Form form = sheet.form
        cdef bytes key = sheet.place
        cdef Fingerprint fingerprint = self.trace.fingerprint
        cdef uint64_t word
        if not form.entries:
            form.learn_words(fingerprint)
        if self.trace.listeners:
            self.trace.append((self.clock.now_ns, form.user, "create", form.resource, key.decode(), revision))
            fingerprint.note(sheet.word(fingerprint, revision))
            return 0
        word = joined(joined(joined(SEQUENCE, 6), joined(INTEGER, self.clock.now_ns)), form.who)
        word = joined(joined(joined(word, form.verb), form.where), of_text(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)))
        self.trace.note(joined(word, joined(INTEGER, revision)), sheet.word(fingerprint, revision))
        return 0

    def writes(self, list sheets not None, Py_ssize_t start, Py_ssize_t count_max):
        """What to store for the sheets of an outbox from ``start`` on, for a store elsewhere: a list of (key, value, 0, lease).

        It ends before one that has to go the general way.
        """
        cdef list made = []
        cdef Filled sheet, stored
        cdef bytes key
        cdef int64_t lease
        cdef Py_ssize_t index
        for index in range(start, min(len(sheets), start + count_max)):
            sheet = sheets[index]
            if not self.takes(sheet.form):
                break
            lease = self.lease.current()
            if not lease:
                break
            key = self.key_of(sheet)
            stored = fill(sheet.form, key, sheet.values, self.clock.now_ns)  # the sheet may come again, to another server
            self.uids.draw_uuid(stored.uid)
            made.append((key, stored, 0, lease))
        return made

    def written(self, bytes key not None, Filled filled not None, int64_t revision):
        """Note that one of the ``writes`` was stored."""
        self.trace_write(filled, revision)
        self.tell(filled, None, revision)

    cdef int tell(self, Filled sheet, KeyValue record, int64_t revision) except -1:
        """Tell everybody; ``record`` is what was stored, if the store is here."""
        if not self.compactor.is_armed:
            self.compactor.written()
        for follower in self.followers:
            if isinstance(follower, Follower):
                (<Follower> follower).filed(self.clock.now_ns, sheet.form.what, sheet, revision)
            else:
                self.told(follower, sheet.form, sheet.name, sheet.made(revision) if record is None else value_of(record), revision)
        return 0
