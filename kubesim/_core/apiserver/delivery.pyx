"""The hot path of watch delivery. ``distribute`` turns changes of the store into watch events, and ``Cache`` applies the events to an
informer's objects and calls its handlers.

An event reaches about thirty handlers, but matters to only one or two. So each handler declares which fields it reads:

1. Each such field is *tracked*: it gets a bit, for example 8 for ``metadata.labels`` and 16 for ``status.phase``.
2. Each event is reduced once to a *change mask*, which has the bits of the fields that differ. Versions of an object share their unchanged
   fields, so comparing identities is enough.
3. A handler is called only if the mask has one of its bits. A new phase sets bit 16, so a handler that reads only labels is skipped.

Only the common case is here, in which an event's old object is the cached one. ``client/informer.py`` handles the other cases, and is the
reference implementation.
"""

from sys import intern

cimport cython
from cpython.dict cimport PyDict_GetItemWithError
from cpython.ref cimport PyObject

from kubesim._core.store.records cimport LazyValue, KeyValue, value_of

cdef extern from "Python.h":
    Py_ssize_t PyList_GET_SIZE(object)
    PyObject *PyList_GET_ITEM(object, Py_ssize_t)  # borrowed

cdef enum:
    UPDATED = 1             # the bits of a change mask: the object was updated
    ADDED = 2               # it was added
    DELETED = 4             # it was deleted
    FIRST_FIELD_BIT = 8     # tracked fields get the bits from this one to 1 << LAST_FIELD_SHIFT
    LAST_FIELD_SHIFT = 39

TRACKED_FIELDS_MAX = LAST_FIELD_SHIFT - 2  # the number of bits from 1 << 3 to 1 << LAST_FIELD_SHIFT


cdef class Event:
    """A watch event. ``obj`` is the new state of the object; for DELETED it is the last state, with the revision of the delete.

    >>> event = Event("ADDED", {"a": 1}, None, 5)
    >>> event.type, event.obj, event.old, event.revision, event.key
    ('ADDED', {'a': 1}, None, 5, '')
    """

    def __init__(self, str type_ not None, object obj, object old, int64_t revision):
        self.type = type_
        self.is_deleted = type_ == "DELETED"
        self.is_object_change = self.is_deleted or type_ == "ADDED" or type_ == "MODIFIED"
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


cdef class TrackedField:
    """A node in the tree of tracked fields, whose root is the whole object.

    The children of a list, such as ``status.conditions``, are its entries, named by their ``type``.
    """

    def __init__(self, str name not None, int64_t bit):
        self.name = intern(name)  # so that dict lookups match by identity
        self.bit = bit
        self.children = []
        self.value_bits = {}

    def child(self, str name not None):
        """Return the field of this name inside this one, adding it if it is new."""
        cdef TrackedField field
        for field in self.children:
            if field.name == name:
                return field
        field = TrackedField(name, 0)
        self.children.append(field)
        return field


cdef class TrackedFields:
    """The tracked fields of one resource, each with a bit. Caches that share it compute an Event's change mask only once.

    >>> fields = TrackedFields()
    >>> fields.bit("a.b"), fields.bit("a.c"), fields.bit("d"), fields.bit("a.b")
    (8, 16, 32, 8)

    An update of "a.c" gives UPDATED (1) plus that field's bit (16). An add gives ADDED (2), and a delete DELETED (4):

    >>> one = {"a": {"b": 1, "c": 2}}
    >>> fields.changed(one, {"a": {**one["a"], "c": 3}}), fields.changed(None, one), fields.changed(one, None)
    (17, 2, 4)

    The bit of a path with values is set only for a change to or from one of those values:

    >>> fields.bit("e=x|y"), fields.changed({"e": "v"}, {"e": "w"}), fields.changed({"e": "v"}, {"e": "x"})
    (64, 1, 65)
    """

    def __init__(self):
        self.root = TrackedField("", UPDATED)
        self.tracked_bits = UPDATED
        self.masks = {}

    def bit(self, str path not None):
        """Start tracking the field at ``path``, such as "metadata.labels", and return its bit.

        A path with values, such as "status.phase=Succeeded|Failed", tracks only changes to or from those values. The value of a condition
        is its status: "status.conditions.Ready=True". When all bits are in use, the result is UPDATED, the bit of any update, so the
        handler is merely called more often than necessary.
        """
        cdef TrackedField field = self.root
        names, _, values = path.partition("=")
        for name in names.split("."):
            field = field.child(name)
        value_set = tuple(values.split("|")) if values else None
        field_bit = field.bit if value_set is None else field.value_bits.get(value_set, 0)
        if field_bit:
            return field_bit
        if self.tracked_bits >> LAST_FIELD_SHIFT:  # the last bit is in use
            return UPDATED
        field_bit = max(FIRST_FIELD_BIT, 1 << (<object> self.tracked_bits).bit_length())  # the next unused bit
        self.tracked_bits |= field_bit
        if value_set is None:
            field.bit = field_bit
        else:
            field.value_bits[value_set] = field_bit
        return field_bit

    cdef int64_t mask(self, tuple paths) except -1:
        """The bits of these fields, and those for added and deleted objects."""
        mask = self.masks.get(paths)
        if mask is None:
            mask = ADDED | DELETED
            for path in paths:
                mask |= self.bit(path)
            self.masks[paths] = mask
        return mask

    cpdef int64_t changed(self, object old, object new) except -1:
        """Return the change mask: ``ADDED``, ``DELETED``, or ``UPDATED`` plus the bits of the tracked fields that differ."""
        if old is None:
            return ADDED
        if new is None:
            return DELETED
        return _changed_bits(self.root, <PyObject *>old, <PyObject *>new)


cdef inline PyObject *_child_value(PyObject *container, object name) except? NULL:
    """Return a borrowed reference to a dict's field ``name``, or to the list entry whose ``type`` is ``name``, or to None."""
    cdef PyObject *found = NULL
    cdef PyObject *entry
    cdef Py_ssize_t position
    if isinstance(<object>container, dict):
        found = PyDict_GetItemWithError(<object>container, name)
    elif isinstance(<object>container, list):
        for position in range(PyList_GET_SIZE(<object>container)):
            entry = PyList_GET_ITEM(<object>container, position)
            if <str>(<object>_child_value(entry, "type")) == <str>name:
                return entry
    return found if found != NULL else <PyObject *>None


cdef int64_t _changed_bits(TrackedField parent, PyObject *old, PyObject *new) except -1:
    """Return the bits of ``parent``, a field whose value has changed from ``old`` to ``new``, and of the changed fields inside it."""
    cdef int64_t changed = parent.bit
    cdef PyObject *before
    cdef PyObject *after
    cdef TrackedField field
    for field in parent.children:
        before, after = _child_value(old, field.name), _child_value(new, field.name)
        if before != after:  # an identical object has identical fields
            changed |= _changed_bits(field, before, after)
    if parent.value_bits:  # some handlers track only changes to or from certain values
        if isinstance(<object>old, dict) or isinstance(<object>new, dict):  # a condition, whose value is its status
            old, new = _child_value(old, "status"), _child_value(new, "status")
        for values, bit in parent.value_bits.items():
            if <object>old in <tuple>values or <object>new in <tuple>values:
                changed |= <int64_t>bit
    return changed


cdef int64_t _change_mask_of(Event event, TrackedFields fields) except -1:
    """Return the change mask of an event. It is cached in the event, so that other informers need not compute it again."""
    if event.tracked_fields is not fields or event.tracked_bits != fields.tracked_bits:
        event.changed = fields.changed(event.old, None if event.is_deleted else event.obj)
        event.tracked_fields = fields
        event.tracked_bits = fields.tracked_bits
    return event.changed


@cython.final
cdef class FilteredHandler:
    """A handler function with the filters that decide for which changes it is called.

    The change mask must have one of the bits of ``trigger_mask``, the object's ``spec`` must have the field ``spec_field``, and the dict
    ``required_nonempty`` must not be empty. None turns off either of the last two filters.
    """

    def __init__(self, int64_t trigger_mask, object function, str spec_field=None, dict required_nonempty=None):
        self.trigger_mask = trigger_mask
        self.function = function
        self.spec_field = spec_field
        self.required_nonempty = required_nonempty

    cpdef bint accepts(self, int64_t changed, object obj) except -1:
        """Whether a change passes the filters. ``obj`` is the new state, or the last one of a deleted object."""
        cdef PyObject *spec
        if not self.trigger_mask & changed:
            return False
        if self.required_nonempty is not None and not self.required_nonempty:
            return False
        if self.spec_field is None:
            return True
        spec = _child_value(<PyObject *>obj, "spec")
        return isinstance(<object>spec, dict) and self.spec_field in <dict>spec


@cython.final
cdef class KeyHandler:
    """An informer handler that maps a change to work queue keys: it calls ``add`` with each key of ``mapper(view, old, new)``."""

    cdef object mapper, view, add

    def __cinit__(self, mapper, view, add):
        self.mapper, self.view, self.add = mapper, view, add

    def __call__(self, old, new):
        for key in self.mapper(self.view, old, new):
            self.add(key)


@cython.final
cdef class Index:
    """A keyed handler that maps each index value to the keys of its objects, in insertion order. An update is O(values of the object)."""

    cdef readonly object values_of, reads_fields, requires_spec_field
    cdef readonly dict buckets

    def __init__(self, values_of not None):
        self.values_of = values_of
        self.reads_fields = getattr(values_of, "reads_fields", None)
        self.requires_spec_field = getattr(values_of, "requires_spec_field", None)
        self.buckets = {}

    def __call__(self, key, old, new):
        cdef dict bucket
        new_values = () if new is None else self.values_of(new)
        old_values = () if old is None else self.values_of(old)
        for value in old_values:
            bucket = None if value in new_values else self.buckets.get(value)
            if bucket is not None:
                bucket.pop(key, None)  # an object may have one value twice
                if not bucket:
                    del self.buckets[value]
        for value in new_values:
            bucket = self.buckets.get(value)
            if bucket is None:
                bucket = self.buckets[value] = {}
            bucket[key] = None

    cpdef dict select(self, value, dict objects):
        """Return those of ``objects`` that have ``value``, by key."""
        cdef dict bucket = self.buckets.get(value)
        return {} if bucket is None else {key: objects[key] for key in bucket}


cdef class CacheReader:
    """The compiled base class of the controllers' view. ``caches`` has a ``Cache`` for each resource."""

    cdef object caches
    cdef dict derived_views

    def __init__(self, caches not None):
        self.caches, self.derived_views = caches, {}

    def get(self, resource, key):
        """Return the object with the key ``namespace/name`` (or ``name``), or None. O(1)."""
        return (<Cache?> self.caches[resource]).objects.get(key)

    def indexed(self, resource, index, value):
        """Return the objects whose value in the named index is ``value``, by key, in the order they were first seen. O(result)."""
        cdef Cache cache = self.caches[resource]
        return (<Index?> cache.indexes[index]).select(value, cache.objects)

    def derived(self, build):
        """Return the derived view ``build(self)``, which is built on the first call and cached. O(1) afterwards."""
        instance = self.derived_views.get(build)
        if instance is None:
            instance = self.derived_views[build] = build(self)
        return instance

    def built(self, build):
        """Return the derived view of ``build`` if it has been built, else None. O(1)."""
        return self.derived_views.get(build)


cdef class Cache:
    """The compiled base class of an informer: its objects by key, and its handlers.

    ``keyed_handlers`` are called first, with (key, old, new), and then ``handlers``, with (old, new). Both lists only grow. A handler that
    is added while its list is being called is first called for the next change. ``revision`` is that of the last applied event. ``changed``
    is the mask of the change being delivered; a handler may add bits to it, to trigger later handlers.
    """

    def __init__(self, TrackedFields fields not None):
        self.objects = {}
        self.revision = self.changed = 0
        self.tracked_fields = fields
        self.indexes = {}
        self.keyed_handlers = []
        self.handlers = []

    def add_handler(self, handler, dict while_any=None, declared=None):
        """Call ``handler(old, new)`` for every relevant change from now on, and at once for each cached object as an add.

        Three optional attributes, which the decorators in ``client/informer.py`` set, decide which changes are relevant. They are read from
        ``declared`` if it is given, and otherwise from the handler:

        - ``reads_fields``: the paths of the fields that the handler reads.
        - ``triggered_by``: the bits of the change mask that trigger the handler. This overrides ``reads_fields``.
        - ``requires_spec_field``: a field that the object's spec must have.

        If ``while_any`` is given, the handler is called only while that dict (the filter's ``required_nonempty``) is not empty.
        """
        cdef FilteredHandler filtered = self.wrap_handler(handler, handler if declared is None else declared, while_any)
        cdef int64_t outer_changed = self.changed  # restored below, since another handler may be running
        self.handlers.append(filtered)
        self.changed = ADDED
        for obj in list(self.objects.values()):
            if filtered.accepts(ADDED, obj):
                handler(None, obj)
        self.changed = outer_changed

    def add_keyed_handler(self, handler, dict while_any=None):
        """Like ``add_handler``, for ``handler(key, old, new)``. Keyed handlers maintain indexes, so they run before the others."""
        cdef FilteredHandler filtered = self.wrap_handler(handler, handler, while_any)
        self.keyed_handlers.append(filtered)
        for key, obj in list(self.objects.items()):
            if filtered.accepts(ADDED, obj):
                handler(key, None, obj)

    cdef FilteredHandler wrap_handler(self, object function, object declared, dict required_nonempty):
        mask = getattr(declared, "triggered_by", None)
        if mask is None:
            paths = getattr(declared, "reads_fields", None)
            mask = UPDATED | ADDED | DELETED if paths is None else self.tracked_fields.mask(tuple(paths))
        return FilteredHandler(mask, function, getattr(declared, "requires_spec_field", None), required_nonempty)

    def on_events(self, events not None):
        """Apply the changes in order; after each one the handlers run, in the order they were added.

        A subclass implements ``on_event`` for the events at which ``deliver`` stops.
        """
        cdef list batch = events if type(events) is list else list(events)
        cdef Py_ssize_t index = self.deliver(batch, 0)
        while index < len(batch):
            self.on_event(batch[index])
            index = self.deliver(batch, index + 1)

    def deliver(self, list events not None, Py_ssize_t start):
        """Apply the events from ``start`` on, and return the index of the first one that was not applied, or the number of events.

        It stops at an event that the informer must handle in Python: a bookmark, or one whose old object is not the cached object.
        O(events × (handlers + tracked fields)).
        """
        cdef Py_ssize_t index, count = len(events)
        cdef Event event
        cdef object key, old
        for index in range(start, count):
            event = events[index]
            if not event.is_object_change:
                return index
            key = event.key
            if key == "":
                key = event.key = _key_of(event.obj)
            old = self.objects.get(key)
            if old is not event.old or (event.is_deleted and old is None):
                return index
            if event.is_deleted:
                del self.objects[key]
            else:
                self.objects[key] = event.obj
            self.revision = event.revision
            self.changed = _change_mask_of(event, self.tracked_fields)
            self.run_handlers(key, old, None if event.is_deleted else event.obj)
        return count

    def call_handlers(self, key, old, new):
        """Call the handlers whose filters accept this change. The caller must have set ``changed`` to its change mask."""
        self.run_handlers(key, old, new)

    cdef int run_handlers(self, object key, object old, object new) except -1:
        cdef Py_ssize_t position
        cdef FilteredHandler filtered
        cdef object obj = old if new is None else new
        # ``accepts`` tests the mask too, but testing it here first saves a call for most handlers.
        for position in range(len(self.keyed_handlers)):
            filtered = self.keyed_handlers[position]
            if filtered.trigger_mask & self.changed and filtered.accepts(self.changed, obj):
                filtered.function(key, old, new)
        for position in range(len(self.handlers)):
            filtered = self.handlers[position]
            if filtered.trigger_mask & self.changed and filtered.accepts(self.changed, obj):
                filtered.function(old, new)
        return 0


cdef inline object _resource_of(object value, dict by_type, str first_field, str second_field):
    """Return the resource that ``by_type`` has for the two type fields of a stored value, or None."""
    cdef LazyValue lazy
    if isinstance(value, LazyValue):
        lazy = <LazyValue> value
        return by_type.get((lazy.constant_field(first_field), lazy.constant_field(second_field)))
    if isinstance(value, dict):
        return by_type.get(((<dict> value).get(first_field), (<dict> value).get(second_field)))
    return None  # not an API object


cdef inline int _append_events(KeyValue change, KeyValue previous, dict selections, object event_of, dict woken_selections) except -1:
    """Append the event for one change to each selection that it matches. ``previous`` is None if the key did not exist before."""
    cdef object value = value_of(change)  # None for a delete
    cdef object old, selection, matches, event, tombstone = None
    for selection in selections.values():
        matches = selection.matches
        if matches is None and value is not None:  # the common case: no selectors, and not a delete
            old = None if previous is None else value_of(previous)
            event = Event("ADDED" if old is None else "MODIFIED", value, old, change.mod_revision)
        else:
            event = event_of(change, matches, tombstone)
            if event is None:
                continue
            if (<Event?> event).type == "DELETED":
                tombstone = (<Event> event).obj
        (<Event> event).key = _key_of((<Event> event).obj)  # computed now, while the object is still in the CPU's cache
        selection.events.append(event)
        woken_selections[selection] = None
    return 0


def distribute(
    list changes not None, dict by_type not None, tuple type_fields not None, dict selections_of not None, object event_of,
    object on_missing_version, dict callbacks_by_kind not None, dict woken_selections not None, bint skips_lazy_values=False,
):
    """Turn changes of the store into watch events, and append each event to the ``events`` of the selections that it matches.

    A *selection* is the group of all watches on one resource that have equal selectors. O(changes × selections of the resource). The
    reference implementation is in ``tests/client``.

    - ``type_fields``: the names of the two fields that give an object's type (its apiVersion and kind).
    - ``by_type``: maps each pair of values of those fields to a resource. Changes of other types are skipped.
    - ``selections_of``: the selections of each resource. A selection whose ``matches`` is None has no selectors.
    - ``event_of(change, matches, tombstone)``: returns the event for a delete or for a selection with selectors, or None. ``tombstone`` is
      the object of a DELETED event that was already built for this change, or None.
    - ``on_missing_version(change)``: called for an object whose resourceVersion is still empty.
    - ``callbacks_by_kind``: for some resources, a function that is called with each change.
    - ``woken_selections``: an output, to which each selection with new events is added as a key.
    - ``skips_lazy_values``: whether to skip values that are not built yet (``LazyValue``).
    """
    cdef KeyValue change, previous
    cdef str first_field = type_fields[0], second_field = type_fields[1]
    cdef object value, resource
    cdef dict selections
    cdef bint is_delete
    for change in changes:
        previous = change.older
        if previous is not None and previous.version == 0:  # version 0 marks a delete, so the key did not exist before
            previous = None

        # Find the resource. A delete has no value, so its type is read from the previous record.
        is_delete = change.stored_value is None
        value = previous.stored_value if is_delete and previous is not None else change.stored_value
        if skips_lazy_values and isinstance(value, LazyValue):
            continue
        resource = _resource_of(value, by_type, first_field, second_field)
        if resource is None:
            continue

        if not is_delete and isinstance(value, dict) and not (<dict> value)["metadata"]["resourceVersion"]:
            on_missing_version(change)
        if resource in callbacks_by_kind:
            callbacks_by_kind[resource](change)
        selections = selections_of.get(resource)
        if selections:
            _append_events(change, previous, selections, event_of, woken_selections)
