"""The compiled parts of a scheduling engine, for compiled callers outside the scheduler. ``core.pxd`` describes them."""

cimport cython


@cython.final
cdef class EngineCore:
    """References that stay valid for the life of the engine."""

    def __init__(self, cache, gangs):
        table = cache.table
        self.rows, self.gpus, self.cache, self.pod_accounting = table.rows, table.gpus, cache, table.pod_accounting
        self.undo_log, self.node_log, self.start_log, self.gangs = table.undo_log, table.node_log, table.start_log, gangs
