"""Build the "0/N nodes are available: ..." message of an unschedulable Pod, for the compiled scheduling cycle.

The input is a ``NodeFits``, whose ``counts[bit]`` is the number of nodes that reject the Pod for the reason with that bit number. Each bit
below ``TOO_MANY_PODS_BIT`` is a shortage of one requested resource. The first ``REASON_BITS`` counts describe the nodes as they are. The
next ``REASON_BITS`` counts are for the same reasons, but on the nodes as they would be after preemption. The reasons of limits
follow in the same way from ``FIRST_LIMIT_BIT`` on.

The reference implementations in Python are ``Diagnosis.message`` and ``DefaultPreemption``.
"""

cimport cython

from kubesim._core.scheduler.fits cimport FIRST_LIMIT_BIT, NO_GPU_BIT, TOO_MANY_PODS_BIT, NO_VICTIMS_BIT, REASON_BITS, NodeFits
from kubesim._core.scheduler.limits cimport LIMIT_REASON_COUNT

cdef enum:  # an index into ``rejecting_plugin_sets`` is a sum of these
    FIT_REJECTS = 1
    GPU_REJECTS = 2


@cython.final
cdef class FailureMessages:
    """Builds messages for Pods with the same node rules (node selector, node affinity and tolerations). Valid until a node changes.

    Args:
        table: The node table.
        histogram: How many nodes the node rules reject for each reason.
        plugins: The plugins that give these reasons.
        fit: The name of NodeResourcesFit.
        gpu_devices: The name of GpuDevices, kubesim's plugin that assigns individual GPUs.
        reasons: Three reason strings: no GPU has enough free capacity, the node has no victims, and preemption does not help.
        limit_reasons: (plugin name, reason string) for each reason of limits.pxd, the lowest bit first.
    """

    def __init__(self, table, dict histogram not None, plugins, str fit, str gpu_devices, tuple reasons not None, tuple limit_reasons):
        self.limit_reasons = limit_reasons
        self.columns, self.node_count = table.columns, table.node_count
        self.shortages = []  # "Insufficient <resource>" by column, filled on demand
        self.prefix = f"0/{self.node_count} nodes are available:"
        self.rule_reasons = tuple(histogram)
        self.counted_rule_reasons = [f"{count} {reason}" for reason, count in histogram.items()]
        # The four possible sets of rejecting plugins: ``plugins`` alone, with NodeResourcesFit, with GpuDevices, and with both.
        additions = ((), (fit,), (gpu_devices,), (fit, gpu_devices))
        self.rejecting_plugin_sets = tuple([tuple(sorted((*plugins, *added))) for added in additions])
        self.no_gpu, self.no_victims, self.not_helpful = reasons

    cdef str filters_message(self, NodeFits fits):
        """Return the message that says why the filters reject every node."""
        return self.format_message(fits, 0, self.counted_rule_reasons[:])

    cdef str preemption_message(self, NodeFits fits):
        """Return the message that says why preemption helps on no node."""
        cdef list counted_reasons = []
        cdef Py_ssize_t unresolvable_count = self.node_count - fits.resolvable_count()
        if unresolvable_count:
            counted_reasons.append(f"{unresolvable_count} {self.not_helpful}")
        if fits.counts[NO_VICTIMS_BIT]:
            counted_reasons.append(f"{fits.counts[NO_VICTIMS_BIT]} {self.no_victims}")
        return self.format_message(fits, REASON_BITS, counted_reasons)

    cdef str format_message(self, NodeFits fits, int first_bit, list counted_reasons):
        """Return a message with the reasons in ``counted_reasons`` and those that ``fits`` has counted from ``first_bit`` on."""
        cdef int bit
        for bit in counted_bits(fits, first_bit):
            counted_reasons.append(f"{fits.counts[first_bit + bit]} {self.reason(fits, bit)}")
        counted_reasons.sort()  # as strings, as upstream does
        return f"{self.prefix} {', '.join(counted_reasons)}." if counted_reasons else self.prefix

    cdef tuple reasons(self, NodeFits fits):
        """Return the reasons of ``filters_message``, without their counts."""
        cdef int bit
        return self.rule_reasons + tuple([self.reason(fits, bit) for bit in counted_bits(fits, 0)])

    cdef tuple plugins(self, NodeFits fits):
        """Return the sorted names of the plugins that reject at least one node."""
        cdef int bit, index = GPU_REJECTS if fits.counts[NO_GPU_BIT] else 0
        for bit in range(NO_GPU_BIT):  # all lower bits are reasons of NodeResourcesFit
            if fits.counts[bit]:
                index |= FIT_REJECTS
        if fits.limits is None:
            return self.rejecting_plugin_sets[index]
        of_limits = {self.limit_reasons[bit - FIRST_LIMIT_BIT][0] for bit in counted_bits(fits, 0) if bit >= FIRST_LIMIT_BIT}
        return tuple(sorted((*self.rejecting_plugin_sets[index], *of_limits)))

    cdef str reason(self, NodeFits fits, int bit):
        if bit >= FIRST_LIMIT_BIT:
            return self.limit_reasons[bit - FIRST_LIMIT_BIT][1]
        if bit == NO_GPU_BIT:
            return self.no_gpu
        if bit == TOO_MANY_PODS_BIT:
            return "Too many pods"
        cdef Py_ssize_t column = fits.demand.columns[bit]
        while len(self.shortages) <= column:
            self.shortages.append(f"Insufficient {self.columns[len(self.shortages)]}")
        return self.shortages[column]


cdef list counted_bits(NodeFits fits, int offset):
    """Return the bit numbers of the reasons that some node has: now, or after preemption if ``offset`` is REASON_BITS."""
    cdef int bit
    cdef list bits = [bit for bit in range(REASON_BITS) if fits.counts[offset + bit]]
    if fits.limits is not None:
        bits += [bit for bit in range(FIRST_LIMIT_BIT, FIRST_LIMIT_BIT + LIMIT_REASON_COUNT) if fits.counts[offset + bit]]
    return bits
