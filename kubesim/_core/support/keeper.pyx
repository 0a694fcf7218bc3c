"""A fast path for informer updates that matter to no one: it only refreshes the object in the scheduler's record of a Pod.

Most changes of a Pod are status updates that do not affect scheduling.
"""

from libc.stdint cimport int64_t

from kubesim._core.support.delivery cimport Cache


cdef class Keeper:
    """A keyed handler of ``cache`` that sets ``records[uid].obj`` to the new state of an object.

    In any other case it sets the bit ``signal`` in ``cache.changed``, for which an ordinary handler listens: if the change has one of the
    bits ``concerning``, the object was deleted, has no record, or its uid is in ``unsettled``. A change with the bit ``started`` also
    appends the record's ``row`` to ``starts``.
    """

    cdef Cache cache
    cdef dict records, unsettled
    cdef int64_t concerning, signal, started
    cdef object starts

    def __init__(
        self, Cache cache not None, dict records not None, dict unsettled not None, int64_t concerning, int64_t signal, int64_t started,
        starts not None,
    ):
        self.cache = cache
        self.records = records
        self.unsettled = unsettled
        self.concerning = concerning
        self.signal = signal
        self.started = started
        self.starts = starts

    def on_change(self, key, old, new):
        """Handle a change of the cache."""
        cdef object uid, record
        if new is not None and not self.cache.changed & self.concerning:
            uid = new["metadata"]["uid"]
            record = self.records.get(uid)
            if record is not None and uid not in self.unsettled:
                if self.cache.changed & self.started:
                    self.starts.append(record.row)
                record.obj = new
                return
        self.cache.changed |= self.signal
