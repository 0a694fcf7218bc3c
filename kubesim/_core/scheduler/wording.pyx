"""Word a rejection from the counts of a ``NodeFits``. The references are ``Diagnosis.message`` and ``DefaultPreemption``."""

cimport cython

from kubesim._core.scheduler.fits cimport NO_GPU_BIT, NO_SLOT_BIT, NO_VICTIMS_BIT, REASON_BITS, NodeFits

cdef enum:  # an index into ``plugin_sets`` is a sum of these
    FIT_REJECTS = 1
    GPU_REJECTS = 2


@cython.final
cdef class Wording:
    """The words for the Pods with one set of node rules, until a node changes.

    Args:
        table: The node table.
        histogram: How many nodes the node rules reject for each reason.
        plugins: The plugins that give these reasons.
        fit: The name of NodeResourcesFit.
        gpu_devices: The name of GpuDevices.
        reasons: The reasons of GpuDevices, of a node without victims, and of a node where preemption does not help.
    """

    def __init__(self, table, dict histogram not None, plugins, str fit, str gpu_devices, tuple reasons not None):
        self.columns, self.shortages, self.node_count = table.columns, [], table.node_count
        self.start = f"0/{self.node_count} nodes are available:"
        self.closed_reasons = tuple(histogram)
        self.closed_counted = [f"{count} {reason}" for reason, count in histogram.items()]
        self.plugin_sets = tuple([tuple(sorted((*plugins, *more))) for more in ((), (fit,), (gpu_devices,), (fit, gpu_devices))])
        self.no_gpu, self.no_victims, self.not_helpful = reasons

    cdef str filters_message(self, NodeFits fits):
        """Why the filters reject every node."""
        return self.sentence(fits, 0, self.closed_counted[:])

    cdef str preemption_message(self, NodeFits fits):
        """Why preemption helps on no node."""
        cdef list counted = []
        cdef Py_ssize_t hopeless_count = self.node_count - fits.resolvable_count()
        if hopeless_count:
            counted.append(f"{hopeless_count} {self.not_helpful}")
        if fits.counts[NO_VICTIMS_BIT]:
            counted.append(f"{fits.counts[NO_VICTIMS_BIT]} {self.no_victims}")
        return self.sentence(fits, REASON_BITS, counted)

    cdef str sentence(self, NodeFits fits, int first_bit, list counted):
        cdef int bit
        for bit in range(REASON_BITS):
            if fits.counts[first_bit + bit]:
                counted.append(f"{fits.counts[first_bit + bit]} {self.reason(fits, bit)}")
        counted.sort()  # as strings, as upstream does
        return f"{self.start} {', '.join(counted)}." if counted else self.start

    cdef tuple reasons(self, NodeFits fits):
        """The reasons of ``filters_message``, without their counts."""
        cdef int bit
        return self.closed_reasons + tuple([self.reason(fits, bit) for bit in range(REASON_BITS) if fits.counts[bit]])

    cdef tuple plugins(self, NodeFits fits):
        """The names of the plugins that reject a node, sorted."""
        cdef int bit, index = GPU_REJECTS if fits.counts[NO_GPU_BIT] else 0
        for bit in range(NO_GPU_BIT):
            if fits.counts[bit]:
                index |= FIT_REJECTS
        return self.plugin_sets[index]

    cdef str reason(self, NodeFits fits, int bit):
        if bit == NO_GPU_BIT:
            return self.no_gpu
        if bit == NO_SLOT_BIT:
            return "Too many pods"
        cdef Py_ssize_t column = fits.demand.columns[bit]
        while len(self.shortages) <= column:
            self.shortages.append(f"Insufficient {self.columns[len(self.shortages)]}")
        return self.shortages[column]
