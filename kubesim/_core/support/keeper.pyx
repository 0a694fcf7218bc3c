"""Records that show the newest state of their objects: most changes are reports that say nothing new to whoever keeps the records."""

from libc.stdint cimport int64_t

from kubesim._core.support.delivery cimport Cache


cdef class Keeper:
    """A keyed handler of ``cache`` that puts a new state (``obj``) into the record of an object, found by its uid, and leaves all else to others.

    All else is a change with one of the bits ``concerning``, an object that came, went or has no record, and one that is ``unsettled``: then the
    ``signal`` is set, which tells a plain handler. ``starts`` gets the record's ``row`` at a change with the bit ``started``.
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
        self.records, self.unsettled = records, unsettled
        self.concerning, self.signal, self.started = concerning, signal, started
        self.starts = starts

    def on_change(self, key, old, new):
        """Hear of a change."""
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
