"""Watch delivery: from the store's log to watch events (``distribute``), and from events to informer caches and their handlers (``Cache``).

An event passes about three caches and thirty handlers, of which one or two are concerned. So handlers declare which fields they read, each
field gets a bit, and a change is reduced once to a mask of the fields that differ. Objects share unchanged parts, so comparing identities
is enough.

Only the common case is here, in which an event's old object is the cached one. ``client/informer.py`` handles the others, and is the
reference implementation.
"""

from sys import intern

cimport cython
from cpython.dict cimport PyDict_GetItemWithError
from cpython.ref cimport PyObject

from kubesim._core.store.records cimport Draft, KeyValue, value_of

cdef extern from "Python.h":
    Py_ssize_t PyList_GET_SIZE(object)
    PyObject *PyList_GET_ITEM(object, Py_ssize_t)  # borrowed

cdef enum:
    CHANGE = 1
    ADDED = 2
    GONE = 4
    FIRST = 8
    LAST = 39

PARTS_MAX = LAST - 2  # the bits from FIRST to 1 << LAST, one for each tracked field


cdef class Event:
    """One change as a watcher sees it. ``obj`` is the new state (the last one, with the delete's revision, for DELETED).

    >>> event = Event("ADDED", {"a": 1}, None, 5)
    >>> event.type, event.obj, event.old, event.revision, event.key
    ('ADDED', {'a': 1}, None, 5, '')
    """

    def __init__(self, str type_ not None, object obj, object old, int64_t revision):
        self.type = type_
        self.is_gone = type_ == "DELETED"
        self.is_plain = self.is_gone or type_ == "ADDED" or type_ == "MODIFIED"
        self.obj = obj
        self.old = old
        self.revision = revision
        self.key = ""

    def __repr__(self):
        return f"<{self.type} {self.key} at {self.revision}>"


def key_of(object obj not None):
    """``namespace/name``, or ``name`` for a cluster-scoped object: the key of caches and work queues.

    >>> key_of({"metadata": {"name": "a", "namespace": "b"}}), key_of({"metadata": {"name": "a"}})
    ('b/a', 'a')
    """
    return _key_of(obj)


cdef str _key_of(object obj):
    cdef dict metadata = <dict>(<dict>obj)["metadata"]
    cdef str name = metadata["name"], namespace = metadata.get("namespace")
    return f"{namespace}/{name}" if namespace else name


cdef class Part:
    """A tracked field, in a tree whose root is the whole object. The fields of a list are its entries, by their ``type``."""

    def __init__(self, str name not None, int64_t bit):
        self.name = intern(name)  # so that dict lookups match by identity
        self.bit = bit
        self.below = []
        self.cases = {}

    def at(self, str name not None):
        """Return the field of this name inside this one, adding it if it is new."""
        cdef Part part
        for part in self.below:
            if part.name == name:
                return part
        part = Part(name, 0)
        self.below.append(part)
        return part


cdef class Parts:
    """The tracked fields of one resource, each with a bit. Caches that share it compute an Event's change mask only once.

    >>> parts = Parts()
    >>> parts.bit("a.b"), parts.bit("a.c"), parts.bit("d"), parts.bit("a.b")
    (8, 16, 32, 8)
    >>> one = {"a": {"b": 1, "c": 2}}
    >>> parts.changed(one, {"a": {**one["a"], "c": 3}}), parts.changed(None, one), parts.changed(one, None)
    (17, 2, 4)
    >>> parts.bit("e=x|y"), parts.changed({"e": "v"}, {"e": "w"}), parts.changed({"e": "v"}, {"e": "x"})
    (64, 1, 65)
    """

    def __init__(self):
        self.whole = Part("", CHANGE)
        self.looked_at = CHANGE
        self.masks = {}

    def bit(self, str path not None):
        """Track a field ("metadata.labels"), or its changes to and from certain values ("status.phase=Succeeded|Failed"), and return its
        bit.

        A condition's value is its status: "status.conditions.Ready=True". When all bits are in use, the result is the bit of any change, so
        the handler is merely called more often than it needs.
        """
        cdef Part part = self.whole
        names, _, values = path.partition("=")
        for name in names.split("."):
            part = part.at(name)
        case = tuple(values.split("|")) if values else None
        known = part.bit if case is None else part.cases.get(case, 0)
        if known:
            return known
        if self.looked_at >> LAST:
            return CHANGE
        known = max(FIRST, 1 << (<object> self.looked_at).bit_length())
        self.looked_at |= known
        if case is None:
            part.bit = known
        else:
            part.cases[case] = known
        return known

    cdef int64_t mask(self, tuple paths) except -1:
        """The bits of these fields, and those for added and deleted objects."""
        mask = self.masks.get(paths)
        if mask is None:
            mask = ADDED | GONE
            for path in paths:
                mask |= self.bit(path)
            self.masks[paths] = mask
        return mask

    cpdef int64_t changed(self, object old, object new) except -1:
        """Return the change mask: 2 for an added object, 4 for a deleted one, and otherwise 1 and the bits of the fields that differ."""
        return ADDED if old is None else GONE if new is None else _changed(self.whole, <PyObject *>old, <PyObject *>new)


cdef inline PyObject *_value(PyObject *holder, object name) except? NULL:
    """A borrowed reference to a dict's field, or to the list entry of that type; None if there is none."""
    cdef PyObject *found = NULL
    cdef PyObject *entry
    cdef Py_ssize_t place
    if isinstance(<object>holder, dict):
        found = PyDict_GetItemWithError(<object>holder, name)
    elif isinstance(<object>holder, list):
        for place in range(PyList_GET_SIZE(<object>holder)):
            entry = PyList_GET_ITEM(<object>holder, place)
            if <str>(<object>_value(entry, "type")) == <str>name:
                return entry
    return found if found != NULL else <PyObject *>None


cdef int64_t _changed(Part whole, PyObject *old, PyObject *new) except -1:
    """The bit of a field that has changed, and those of the changed fields inside it."""
    cdef int64_t changed = whole.bit
    cdef PyObject *before
    cdef PyObject *after
    cdef Part part
    for part in whole.below:
        before, after = _value(old, part.name), _value(new, part.name)
        if before != after:  # an identical object has identical fields
            changed |= _changed(part, before, after)
    if whole.cases:
        if isinstance(<object>old, dict) or isinstance(<object>new, dict):
            old, new = _value(old, "status"), _value(new, "status")
        for values, bit in whole.cases.items():
            if <object>old in <tuple>values or <object>new in <tuple>values:
                changed |= <int64_t>bit
    return changed


cdef int64_t _change_of(Event event, Parts parts) except -1:
    """The change mask of an Event, which is cached in the Event for the other caches."""
    if event.parts is not parts or event.looked_at != parts.looked_at:
        event.changed = parts.changed(event.old, None if event.is_gone else event.obj)
        event.parts, event.looked_at = parts, parts.looked_at
    return event.changed


@cython.final
cdef class Listener:
    """A handler and its filters: the change must have one of the bits ``wanted``, the object's ``spec`` must have ``field``, and the dict
    ``needed`` must not be empty. None turns off either of the last two.
    """

    def __init__(self, int64_t wanted, object function, str field=None, dict needed=None):
        self.wanted = wanted
        self.function = function
        self.field = field
        self.needed = needed

    cpdef bint hears(self, int64_t changed, object obj) except -1:
        """Whether a change passes the filters. ``obj`` is the new state, or the last one of a deleted object."""
        cdef PyObject *spec
        if not self.wanted & changed or (self.needed is not None and not self.needed):
            return False
        if self.field is None:
            return True
        spec = _value(<PyObject *>obj, "spec")
        return isinstance(<object>spec, dict) and self.field in <dict>spec


@cython.final
cdef class KeyHandler:
    """The handler that calls ``add`` with each key of ``mapper(view, old, new)``."""

    cdef object mapper, view, add

    def __cinit__(self, mapper, view, add):
        self.mapper, self.view, self.add = mapper, view, add

    def __call__(self, old, new):
        for key in self.mapper(self.view, old, new):
            self.add(key)


cdef class Cache:
    """An informer's objects by key, and its handlers.

    ``keyed_handlers`` are called first, with (key, old, new), and then ``handlers``, with (old, new). Both lists only grow; a handler that
    is added by another of the same list is first called at the next change. ``revision`` is that of the last applied event. ``changed`` is
    the mask of the change being delivered, to which a handler may add bits for later handlers.
    """

    def __init__(self, Parts parts not None):
        self.objects = {}
        self.revision = self.changed = 0
        self.parts = parts
        self.keyed_handlers = []
        self.handlers = []

    def add_handler(self, handler, dict while_any=None, declared=None):
        """Call ``handler(old, new)`` for every change that concerns it, and now for each cached object as an add.

        Attributes of the handler, or of ``declared``, select the changes: ``looks_at`` (field paths), ``told_by`` (a mask) and ``only_for``
        (a field of the spec). With ``while_any``, it is called only while that dict is not empty.
        """
        cdef Listener listener = self.listener(handler, handler if declared is None else declared, while_any)
        cdef int64_t changed = self.changed
        self.handlers.append(listener)
        self.changed = ADDED
        for obj in list(self.objects.values()):
            if listener.hears(ADDED, obj):
                handler(None, obj)
        self.changed = changed

    def add_keyed_handler(self, handler, dict while_any=None):
        """Like ``add_handler``, for ``handler(key, old, new)``. Keyed handlers maintain indexes, so they run before the others."""
        cdef Listener listener = self.listener(handler, handler, while_any)
        self.keyed_handlers.append(listener)
        for key, obj in list(self.objects.items()):
            if listener.hears(ADDED, obj):
                handler(key, None, obj)

    cdef Listener listener(self, object function, object declared, dict needed):
        mask = getattr(declared, "told_by", None)
        if mask is None:
            paths = getattr(declared, "looks_at", None)
            mask = CHANGE | ADDED | GONE if paths is None else self.parts.mask(tuple(paths))
        return Listener(mask, function, getattr(declared, "only_for", None), needed)

    def deliver(self, list events not None, Py_ssize_t start):
        """Apply ``events[start:]`` until one's old object is not the cached one. Return that event's index, or the number of events.

        O(events × (handlers + tracked fields)).
        """
        cdef Py_ssize_t index, count = len(events)
        cdef Event event
        cdef object key, old
        for index in range(start, count):
            event = events[index]
            if not event.is_plain:
                return index
            key = event.key
            if key == "":
                key = event.key = _key_of(event.obj)
            old = self.objects.get(key)
            if old is not event.old or (event.is_gone and old is None):
                return index
            if event.is_gone:
                del self.objects[key]
            else:
                self.objects[key] = event.obj
            self.revision = event.revision
            self.changed = _change_of(event, self.parts)
            self.call(key, old, None if event.is_gone else event.obj)
        return count

    def tell(self, key, old, new):
        """Call the handlers that are concerned by the mask in ``changed``."""
        self.call(key, old, new)

    cdef int call(self, object key, object old, object new) except -1:
        cdef Py_ssize_t place
        cdef Listener listener
        cdef object obj = old if new is None else new
        for place in range(len(self.keyed_handlers)):
            listener = self.keyed_handlers[place]
            if listener.wanted & self.changed and listener.hears(self.changed, obj):
                listener.function(key, old, new)
        for place in range(len(self.handlers)):
            listener = self.handlers[place]
            if listener.wanted & self.changed and listener.hears(self.changed, obj):
                listener.function(old, new)
        return 0


def distribute(
    list changes not None, dict by_type not None, tuple type_fields not None, dict selections_of not None,
    object event_of, object on_unstamped, dict noted not None, dict woken not None, bint skips_drafts=False,
):
    """Turn changes of the store into watch events, and append them to the selections of their kinds. O(changes × selections of the kind).

    A selection is the set of watches with equal selectors. The reference implementation is in ``tests/client``.

    - ``by_type``: the kind for each pair of values of the two ``type_fields``. Other changes are skipped, as are Drafts with
      ``skips_drafts``.
    - ``selections_of``: each kind's selections. One whose ``matches`` is None takes every put as it is.
    - ``event_of(change, matches, tombstone)``: the event for a delete or for a selection with selectors, or None.
    - ``on_unstamped(change)``: called for a value whose resourceVersion is still empty.
    - ``noted``: for some kinds, a function that is called with each change.
    - ``woken``: gets each selection that has new events as a key.
    """
    cdef KeyValue change, previous
    cdef str first = type_fields[0], second = type_fields[1]
    cdef object value, typed, kind, old, selection, matches, event, tombstone
    cdef dict selections
    for change in changes:
        previous = change.older
        if previous is not None and previous.version == 0:
            previous = None
        typed = change.held if change.held is not None or previous is None else previous.held
        if isinstance(typed, Draft):
            kind = None if skips_drafts else by_type.get(((<Draft> typed).constant(first), (<Draft> typed).constant(second)))
        elif isinstance(typed, dict):
            kind = by_type.get(((<dict> typed).get(first), (<dict> typed).get(second)))
        else:
            continue  # not an API object
        if kind is None:
            continue
        if typed is change.held and isinstance(typed, dict) and not (<dict> typed)["metadata"]["resourceVersion"]:
            on_unstamped(change)
        if kind in noted:
            noted[kind](change)
        selections = selections_of.get(kind)
        if not selections:
            continue
        value = value_of(change)
        tombstone = None
        for selection in selections.values():
            matches = selection.matches
            if matches is None and value is not None:
                old = None if previous is None else value_of(previous)
                event = Event("ADDED" if old is None else "MODIFIED", value, old, change.mod_revision)
            else:
                event = event_of(change, matches, tombstone)
                if event is None:
                    continue
                if (<Event?> event).type == "DELETED":
                    tombstone = (<Event> event).obj
            (<Event> event).key = _key_of((<Event> event).obj)  # while the object is in the CPU's cache
            selection.events.append(event)
            woken[selection] = None
