"""The scheduler's fast path for Pod updates that do not affect scheduling, which most status updates do not.

For such an update it only stores the new version of the Pod in the scheduler's record, and the scheduler's Python handler is not called.
"""

from libc.stdint cimport int64_t

from kubesim._core.support.delivery cimport Cache


cdef class PodRefresher:
    """An informer handler that sets ``records[uid].obj`` to the new version of a Pod.

    ``cache`` is the Pod informer, and ``cache.changed`` is the bit mask of the fields that the current update has changed. If that mask has
    ``start_time_bit``, the record's ``row`` (the index of the Pod's node in the scheduler's node table) is appended to ``started_rows``.

    Some changes need the scheduler's full handler. For them this handler only sets ``signal_bit`` in ``cache.changed``, which triggers that
    handler. This happens if the mask has a bit of ``relevant_mask``, or if the Pod was deleted, has no record, or is in ``assumed``
    (the Pods that the scheduler has assigned to a node, but whose binding is not confirmed yet).
    """

    cdef Cache cache
    cdef dict records, assumed  # both keyed by Pod uid
    cdef int64_t relevant_mask, signal_bit, start_time_bit
    cdef object started_rows

    def __init__(
        self, Cache cache not None, dict records not None, dict assumed not None, int64_t relevant_mask, int64_t signal_bit,
        int64_t start_time_bit, started_rows not None,
    ):
        self.cache = cache
        self.records = records
        self.assumed = assumed
        self.relevant_mask = relevant_mask
        self.signal_bit = signal_bit
        self.start_time_bit = start_time_bit
        self.started_rows = started_rows

    def on_change(self, key, old, new):
        """Handle one change of a Pod. Register this method with ``cache.add_keyed_handler``."""
        cdef object uid, record
        if new is not None and not self.cache.changed & self.relevant_mask:
            uid = new["metadata"]["uid"]
            record = self.records.get(uid)
            if record is not None and uid not in self.assumed:
                if self.cache.changed & self.start_time_bit:
                    self.started_rows.append(record.row)
                record.obj = new
                return
        self.cache.changed |= self.signal_bit
