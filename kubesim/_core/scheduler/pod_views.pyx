# cython: nonecheck=True
"""Find out which parts of a Pod a plugin reads, so that Pods which differ only elsewhere can share its results.

The plugin gets a *view* of the Pod: a dict or list whose lookups are recorded in a tree of ``Reads``, and yield views in turn. A value
that is iterated, compared or copied counts as a whole.

Compiled code such as orjson reads a dict or list without calling its methods. So each view also holds an item that no such code accepts,
and the caller answers the error by counting more of the Pod as a whole.

The reference implementation is in tests/property/scheduler/plain_pod_views.py.
"""

cimport cython

cpdef enum:
    KEYS_MAX = 64  # a value of which more keys are read counts as a whole


@cython.final
cdef class Reads(dict):
    """The keys of one value that were ever looked up, each with the reads of its own value."""

    cdef public bint is_whole

    def __missing__(self, key):
        self.is_whole |= len(self) >= KEYS_MAX
        return Reads() if self.is_whole else self.setdefault(key, Reads())

    cpdef object part_of(self, value):
        """Return what was read of a value, as JSON. A value that counts as a whole is in a list, and a missing one is None."""
        if self.takes_whole(value):
            return [value]
        cdef dict parts = {}
        for key, reads in self.items():
            is_present = key in value if isinstance(value, dict) else isinstance(key, int) and -len(value) <= key < len(value)
            parts[str(key)] = (<Reads?> reads).part_of(value[key]) if is_present else None
        return parts

    cpdef object view(self, value):
        """Return a view of a value, or the value itself if it counts as a whole."""
        cdef DictLookups of_dict
        cdef ListLookups of_list
        if self.takes_whole(value):
            return value
        if isinstance(value, dict):
            of_dict = _DictView({**value, UNREADABLE: None})
            of_dict.value, of_dict.reads, of_dict.children = value, self, {}
            return of_dict
        of_list = _ListView([*value, UNREADABLE])
        of_list.value, of_list.reads, of_list.children = value, self, {}
        return of_list

    cdef inline bint takes_whole(self, value) except -1:
        return self.is_whole or not isinstance(value, (dict, list)) or not value

    def paths(self, str prefix=""):
        """Return the path of each value that was read, such as ``spec.containers[0].image``. That of this value is ``prefix``."""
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


cdef inline object child_of(value, Reads reads, dict children, key):
    """Look up a key or an index in the value of a view, and record that."""
    if not isinstance(key, (str, int)):
        reads.is_whole = True
        return value[key]
    child = children.get(key, UNREADABLE)
    if child is UNREADABLE:
        child = (<Reads?> (<object> reads)[key]).view(value[key])
        children[key] = child
    return child


cdef class DictLookups(dict):
    """The methods of a dict's view that read a single key."""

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
    """The method of a list's view that reads a single item."""

    cdef public object value
    cdef public Reads reads
    cdef public dict children

    def __getitem__(self, key):
        return child_of(self.value, self.reads, self.children, key)


class View:
    """A dict or list that is not empty. It stands for ``value``, has its ``reads``, and the results of its lookups in ``children``."""

    def __bool__(self):
        return True

    def whole(self):
        """Return the value, all of which now counts as read."""
        self.reads.is_whole = True
        return self.value

    def __reduce_ex__(self, protocol):
        return type(self.value), (self.whole(),)


class _DictView(View, DictLookups):
    setdefault = DictLookups.get


class _ListView(View, ListLookups):
    def __radd__(self, other):
        return other + self.whole()


def _on_whole(name):
    def method(view, *arguments):
        return getattr(view.whole(), name)(*[each.whole() if isinstance(each, View) else each for each in arguments])

    return method


_SHARED = "__iter__ __reversed__ __len__ __repr__ __eq__ __ne__ copy"
for _view, _names in (
    (_DictView, f"{_SHARED} keys values items __or__ __ror__"),
    (_ListView, f"{_SHARED} __contains__ index count __add__ __mul__ __rmul__ __lt__ __le__ __gt__ __ge__"),
):
    for _name in _names.split():
        setattr(_view, _name, _on_whole(_name))
