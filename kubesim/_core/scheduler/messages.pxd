# Declarations for building the "0/N nodes are available: ..." message of an unschedulable Pod.
cimport cython

from kubesim._core.scheduler.fits cimport NodeFits  # has, for each reason (a bit number), the number of nodes that reject the Pod for it


@cython.final
cdef class FailureMessages:
    cdef object columns                       # the resource name of each column of the scheduler's node table
    cdef list shortages                       # "Insufficient <name>" by column
    cdef Py_ssize_t node_count
    cdef str prefix                           # "0/N nodes are available:"
    cdef tuple rule_reasons                   # why the Pod's node selector, node affinity or tolerations exclude nodes
    cdef list counted_rule_reasons            # the same reasons, each prefixed with its number of nodes
    cdef tuple rejecting_plugin_sets          # the rejecting plugins' names, without and with NodeResourcesFit and GpuDevices
    cdef tuple limit_reasons                  # (plugin name, reason) for each bit of the limits' reasons
    cdef str no_gpu, no_victims, not_helpful  # the reasons: no GPU has enough free, there are no victims, preemption does not help

    cdef str filters_message(self, NodeFits fits)
    cdef str preemption_message(self, NodeFits fits)
    cdef tuple reasons(self, NodeFits fits)
    cdef tuple plugins(self, NodeFits fits)
    cdef str reason(self, NodeFits fits, int bit)
    cdef str format_message(self, NodeFits fits, int first_bit, list counted_reasons)
