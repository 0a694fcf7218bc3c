"""Changes of objects on their way from a log into caches: the record of one change, the loop that hands the changes of a log to whoever
selected them, and the loop that applies many of them to a cache.

A batch of a watch goes through three caches, and each change past some thirty handlers, of which one or two have business with it; the
loop between them was the largest single piece of Python of a run. Only the plain case is here: the change follows on what the cache holds
(the very same object). Everything else is left to the class that inherits from it, whose way of applying one change is also the twin.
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

PARTS_MAX = LAST - 2  # the bits from FIRST to 1 << LAST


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
    """A part of objects that somebody looks at, with the parts of it that are looked at: a tree, whose root is the whole object.

    ``bit`` says in a change that the part is another one than before; 0 as long as only what is below is looked at, or certain values of it:
    ``cases`` are (the values, the bit that says that the part has become one of them or was one). The parts of a list are its entries, by type.
    """

    def __init__(self, str name not None, int64_t bit):
        self.name = intern(name)  # found without a look at its letters
        self.bit = bit
        self.below = []
        self.cases = {}

    def at(self, str name not None):
        """The part of this one that has a name; made when nobody has looked at it yet."""
        cdef Part part
        for part in self.below:
            if part.name == name:
                return part
        part = Part(name, 0)
        self.below.append(part)
        return part


cdef class Parts:
    """What somebody looks at of the objects of one resource, one bit each. Caches that share this compare the states of an Event once for all.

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
        """The bit of a part ("spec", "metadata.labels"), or of a part as far as certain values matter ("status.phase=Succeeded|Failed").

        Of a condition that is its status: "status.conditions.Ready=True" is heard when it is another one and either is True.
        That of any change for one that is too many: it only says more often that it changed.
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
        """The bits of these parts, and of objects that come or go."""
        mask = self.masks.get(paths)
        if mask is None:
            mask = ADDED | GONE
            for path in paths:
                mask |= self.bit(path)
            self.masks[paths] = mask
        return mask

    cpdef int64_t changed(self, object old, object new) except -1:
        """What a change is, as bits: 2 for a new object, 4 for one that is gone, else those of the parts that are not the very same objects."""
        return ADDED if old is None else GONE if new is None else _changed(self.whole, <PyObject *>old, <PyObject *>new)


cdef inline PyObject *_value(PyObject *holder, object name) except? NULL:
    """The value at a name, of a list the entry of that type; None when there is none; borrowed."""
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
    """The bits of a part that is another one than before, and of all below it that are."""
    cdef int64_t changed = whole.bit
    cdef PyObject *before
    cdef PyObject *after
    cdef Part part
    for part in whole.below:
        before, after = _value(old, part.name), _value(new, part.name)
        if before != after:  # else nothing below is another one
            changed |= _changed(part, before, after)
    if whole.cases:
        if isinstance(<object>old, dict) or isinstance(<object>new, dict):
            old, new = _value(old, "status"), _value(new, "status")
        for values, bit in whole.cases.items():
            if <object>old in <tuple>values or <object>new in <tuple>values:
                changed |= <int64_t>bit
    return changed


cdef int64_t _change_of(Event event, Parts parts) except -1:
    """``parts.changed`` for what an Event is about, which the first cache finds out for all."""
    if event.parts is not parts or event.looked_at != parts.looked_at:
        event.changed = parts.changed(event.old, None if event.is_gone else event.obj)
        event.parts, event.looked_at = parts, parts.looked_at
    return event.changed


@cython.final
cdef class Listener:
    """A function that is called for changes that have one of the bits of ``wanted``: of objects whose ``spec`` has a ``field`` (None: of
    all), and only while there is something in ``needed`` (None: always).
    """

    def __init__(self, int64_t wanted, object function, str field=None, dict needed=None):
        self.wanted = wanted
        self.function = function
        self.field = field
        self.needed = needed

    cpdef bint hears(self, int64_t changed, object obj) except -1:
        """Whether the function is called for a change of an object; ``obj`` is its new state, the last one when it is gone."""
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
    """The objects of one resource by key, and who hears of their changes: ``keyed_handlers`` first, with (key, old, new), then ``handlers``,
    with (old, new). Both are lists of Listeners that only grow; one that a member of the same list adds is not called before the next change.

    ``revision`` is the state that the cache shows; ``changed`` says what the change being delivered is (``parts``), and what handlers have
    added to that for those after them.
    """

    def __init__(self, Parts parts not None):
        self.objects = {}
        self.revision = self.changed = 0
        self.parts = parts
        self.keyed_handlers = []
        self.handlers = []

    def add_handler(self, handler, dict while_any=None, declared=None):
        """Call ``handler(old, new)`` on every change that concerns it; the present objects are replayed to it now as adds.

        ``looks_at``, ``only_for`` and ``told_by`` say which changes those are: the handler's own, or those of ``declared``.
        ``while_any``: only while there is something in this dict.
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
        """Like ``add_handler`` with ``handler(key, old, new)``, called with the indexes, before every plain handler."""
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
        """Apply ``events[start:]``, in order, as far as they follow on what the cache holds; return the index of the first that does not.

        The number of events when all are applied. O(events x (handlers + parts)).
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
        """Call who wants to hear of the change of an object that ``changed`` describes."""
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
    """Give the changes of a revision store's log to the selections of their kind, in order, each as an ``Event`` shared by all watches.

    A change's kind is ``by_type[value[type_fields[0]], value[type_fields[1]]]``, of its value or, when that is gone, the one before; without
    such an entry it is nobody's, and so is a draft for who ``skips_drafts``.
    ``on_unstamped(change)`` is called for a value whose ``["metadata"]["resourceVersion"]`` is empty, and
    ``noted[kind](change)`` for kinds that have an entry there. ``selections_of[kind]`` are selections by their keys: one whose ``matches`` is
    None takes every change, another one, and the end of an object, what ``event_of(change, matches, tombstone)`` makes of it (None:
    nothing). Each selection with news becomes a key of ``woken``. O(changes x selections of their kind). The plain twin is in ``tests/client``.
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
            continue  # a record that the server keeps for itself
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
            (<Event> event).key = _key_of((<Event> event).obj)  # while the object is at hand
            selection.events.append(event)
            woken[selection] = None
