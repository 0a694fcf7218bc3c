"""Caches the result of a pure function by the identity of its argument.

Such caches are read a dozen times for each write and nearly always hit, so the call itself is most of the cost. The reference
implementation is in ``tests/api/reference_memo.py``.
"""

from contextlib import contextmanager
from itertools import islice
from weakref import WeakValueDictionary

cdef int retaining = 0  # open ``retained`` blocks
cdef object memos = WeakValueDictionary()
cdef list tables = []
cdef object UNKNOWN = object()


def module_cache():
    """A new dict that ``clear_memos`` empties. It is never freed, so it is for module-level caches only."""
    table = {}
    tables.append(table)
    return table


def clear_memos():
    """Empty every IdentityMemo and module cache. They outlive a cluster, and hold its objects until they are full."""
    for table in tables:
        table.clear()
    for reference in memos.valuerefs():
        memo = reference()
        if memo is not None:
            memo.clear()


@contextmanager
def retained():
    """Evict nothing inside this block: two passes over more objects than a cache holds would otherwise miss every time."""
    global retaining
    retaining += 1
    try:
        yield
    finally:
        retaining -= 1


cpdef make_room(dict entries, Py_ssize_t size_max):
    """Before one more entry: shrink a full cache to seven eighths of ``size_max``, oldest first. O(1), amortised.

    Dropping only the oldest entry is not O(1), because a dict scans past all deleted ones to find it.
    """
    if len(entries) >= size_max and not retaining:
        for key in list(islice(entries, len(entries) - size_max + size_max // 8 + 1)):
            del entries[key]


cdef class IdentityMemo:
    """Calls ``function(obj)`` once per object, and returns the cached result after that. O(1).

    The argument must never change afterwards. It is kept alive while it is cached, so that its address is not reused. At most ``size_max``
    entries are kept, and the oldest are evicted first. Raises ValueError for a ``size_max`` below 1.
    """

    def __init__(self, function not None, Py_ssize_t size_max=4096):
        if size_max < 1:
            raise ValueError(f"size_max: {size_max}: expected at least 1")
        self.function = function
        self.size_max = size_max
        self.results, self.objects = {}, {}
        memos[id(self)] = self

    def __class_getitem__(cls, item):
        return cls

    def __call__(self, obj):
        value = self.results.get(<Py_ssize_t> <void*> obj, UNKNOWN)
        if value is not UNKNOWN:
            return value
        value = self.function(obj)
        self.remember(obj, value)
        return value

    def remember(self, obj, value):
        """Set the result for ``obj``; for instance, that defaulting a defaulted object returns it unchanged."""
        cdef object address = <Py_ssize_t> <void*> obj
        if address not in self.results:
            make_room(self.results, self.size_max)  # first, so that no result outlives its object
            make_room(self.objects, self.size_max)
        self.objects[address] = obj
        self.results[address] = value

    def __len__(self):
        return len(self.results)

    def clear(self):
        """Empty the cache."""
        self.results.clear()
        self.objects.clear()
