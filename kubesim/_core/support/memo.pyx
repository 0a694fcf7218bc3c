"""Remember the result of a pure function by the identity of its argument.

A memo is asked a dozen times for each object that is written, and nearly always knows the answer: the call is most of its cost.
The plain twin is in ``tests/api/memo_twin.py``.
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
    """Call ``function(obj)`` once per object; a second call with the same object gives the same result again.

    The argument must never change afterwards. It is kept alive as long as it is remembered, so its identity cannot be used again.
    O(1); at most ``size_max`` entries are kept, the oldest go first, whatever their addresses. Raises ValueError for a ``size_max`` below 1.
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
        """Set the result for ``obj`` from outside, for instance that a default of a default is itself."""
        cdef object address = <Py_ssize_t> <void*> obj
        if address not in self.results:
            make_room(self.results, self.size_max)  # first, so that no result outlives its object
            make_room(self.objects, self.size_max)
        self.objects[address] = obj
        self.results[address] = value

    def __len__(self):
        return len(self.results)

    def clear(self):
        """Forget everything."""
        self.results.clear()
        self.objects.clear()
