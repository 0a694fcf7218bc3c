# cython: nonecheck=True
"""Record which fields of a Pod a ``ScalarPlugin`` reads, so that Pods which differ only in other fields can share its results.

The plugin gets a *view* in place of the Pod: a dict or list that records each lookup in a tree of ``Reads``, and returns views of the
nested dicts and lists. After ``pod["metadata"]["labels"].get("team")``, for example, all Pods of one team share their results.
A value that is iterated, compared or copied is read *as a whole*: every field in it counts.

Compiled code such as orjson reads a dict or list without calling its methods, so nothing could be recorded. Each view therefore holds
an extra item, ``UNREADABLE``, that makes such code raise. node_calls.pyx then calls the plugin again with real dicts and lists.

The reference implementation is in tests/property/scheduler/plain_pod_views.py.
"""

cimport cython

cpdef enum:
    KEYS_MAX = 64  # if more keys of one value are looked up, it counts as read as a whole


@cython.final
cdef class Reads(dict):
    """What a plugin has read of one field, in any Pod so far. It maps each key or index that was looked up to the ``Reads`` of its value.

    Looking up a key here records it. ``is_whole`` is true once the field has been read as a whole.
    """

    cdef public bint is_whole

    def __missing__(self, key):
        self.is_whole |= len(self) >= KEYS_MAX
        return Reads() if self.is_whole else self.setdefault(key, Reads())

    cpdef object part_of(self, value):
        """Return the recorded parts of a value, for the plugin's signature. Whole values are wrapped in a list, and missing ones are None.

        If the keys "a" and "b" were looked up, the part of ``{"a": 1, "c": 2}`` is ``{"a": [1], "b": None}``.
        """
        if self.counts_as_whole(value):
            return [value]
        cdef dict parts = {}
        for key, reads in self.items():
            is_present = key in value if isinstance(value, dict) else isinstance(key, int) and -len(value) <= key < len(value)
            parts[str(key)] = (<Reads?> reads).part_of(value[key]) if is_present else None
        return parts

    cpdef object view(self, value):
        """Return a view that records its lookups here, or the value itself if there is nothing to record."""
        cdef DictLookups dict_view
        cdef ListLookups list_view
        if self.counts_as_whole(value):
            return value
        if isinstance(value, dict):
            dict_view = _DictView({**value, UNREADABLE: None})
            dict_view.value = value
            dict_view.reads = self
            dict_view.children = {}
            return dict_view
        list_view = _ListView([*value, UNREADABLE])
        list_view.value = value
        list_view.reads = self
        list_view.children = {}
        return list_view

    cdef inline bint counts_as_whole(self, value) except -1:
        """A scalar, and an empty dict or list, have no parts to tell apart."""
        return self.is_whole or not isinstance(value, (dict, list)) or not value

    def paths(self, str prefix=""):
        """Return the path of each field that was read, such as ``spec.containers[0].image``. ``prefix`` is this field's own path."""
        if self.is_whole or not self:
            return [prefix]
        found = []
        for key, reads in self.items():
            step = f"[{key}]" if isinstance(key, int) else f".{key}"
            found += reads.paths((prefix + step).removeprefix("."))
        return found


class _Unreadable:
    def __repr__(self):
        raise TypeError("a view of a Pod was read without its methods")


cdef object UNREADABLE = _Unreadable()
cdef object NOT_CACHED = object()


cdef inline object child_of(value, Reads reads, dict children, key):
    """Record the lookup of ``value[key]``, and return a view of the result. ``children`` caches those views."""
    if not isinstance(key, (str, int)):  # such as a slice
        reads.is_whole = True
        return value[key]
    child = children.get(key, NOT_CACHED)
    if child is NOT_CACHED:
        child = (<Reads?> (<object> reads)[key]).view(value[key])
        children[key] = child
    return child


cdef class DictLookups(dict):
    """The compiled base class of a dict's view, with the methods that read a single key. ``View`` explains the fields."""

    cdef public object value
    cdef public Reads reads
    cdef public dict children

    def __getitem__(self, key):
        return child_of(self.value, self.reads, self.children, key)

    def __contains__(self, key):
        return self.has(key)

    def get(self, key, default=None):
        return child_of(self.value, self.reads, self.children, key) if self.has(key) else default

    cdef inline bint has(self, key) except -1:
        (<object> self.reads)[key]  # records the lookup
        return key in self.value


cdef class ListLookups(list):
    """The compiled base class of a list's view, with the method that reads a single item."""

    cdef public object value
    cdef public Reads reads
    cdef public dict children

    def __getitem__(self, key):
        return child_of(self.value, self.reads, self.children, key)


class View:
    """The view of a dict or list that is not empty.

    Attributes:
        value: The real dict or list.
        reads: Where its lookups are recorded.
        children: The results of its lookups so far, by key.
    """

    is_immutable = True  # its lookups always give the same results, on which ``SpecMemo`` relies

    def __bool__(self):
        return True

    def whole(self):
        """Return the real value, and record that it was read as a whole."""
        self.reads.is_whole = True
        return self.value

    def __reduce_ex__(self, protocol):
        return type(self.value), (self.whole(),)


class _DictView(View, DictLookups):
    setdefault = DictLookups.get  # Pods are read-only


class _ListView(View, ListLookups):
    def __radd__(self, other):
        return other + self.whole()


def _reading_whole(name):
    """Return a view's method that calls the real value's method of this name, and so reads that value as a whole."""

    def method(view, *arguments):
        return getattr(view.whole(), name)(*[each.whole() if isinstance(each, View) else each for each in arguments])

    return method


_SHARED = "__iter__ __reversed__ __len__ __repr__ __eq__ __ne__ copy"
for _view, _names in (
    (_DictView, f"{_SHARED} keys values items __or__ __ror__"),
    (_ListView, f"{_SHARED} __contains__ index count __add__ __mul__ __rmul__ __lt__ __le__ __gt__ __ge__"),
):
    for _name in _names.split():
        setattr(_view, _name, _reading_whole(_name))
