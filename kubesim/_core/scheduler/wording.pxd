cimport cython

from kubesim._core.scheduler.fits cimport NodeFits


@cython.final
cdef class Wording:
    cdef object columns                       # the table's resource names
    cdef list shortages                       # "Insufficient <name>" by column
    cdef Py_ssize_t node_count
    cdef str start
    cdef tuple closed_reasons                 # why the node rules reject nodes
    cdef list closed_counted                  # the same, each after its number of nodes
    cdef tuple plugin_sets                    # the rejecting plugins, by FIT_REJECTS and GPU_REJECTS
    cdef str no_gpu, no_victims, not_helpful  # reasons

    cdef str filters_message(self, NodeFits fits)
    cdef str preemption_message(self, NodeFits fits)
    cdef tuple reasons(self, NodeFits fits)
    cdef tuple plugins(self, NodeFits fits)
    cdef str reason(self, NodeFits fits, int bit)
    cdef str sentence(self, NodeFits fits, int first_bit, list counted)
