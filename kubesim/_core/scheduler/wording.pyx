"""Word the rejection of a Pod that only node rules and amounts keep off the nodes. The reference is ``Diagnosis.message``."""

from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport COLUMNS_MAX, Demand, Rows, count_shortages


cdef class Wording:
    """For the Pods with one set of node rules, until a node changes.

    Args:
        table: The node table.
        open_N: The rows that reach NodeResourcesFit.
        histogram: How many of the other nodes each reason rejects.
        plugins: Who gives these reasons, and the same with NodeResourcesFit.
        preempts: Whether the Pods may preempt.
        post_filter_of: Returns PostFilter's outcome, given the number of open rows that are too small even when empty.
    """

    def __init__(self, table, open_N, dict histogram not None, tuple plugins not None, bint preempts, post_filter_of):
        self.rows, self.open_N, self.preempts = table.rows, open_N, preempts
        self.start = f"0/{table.node_count} nodes are available:"
        self.shortages = [f"Insufficient {table.columns[column]}" for column in range(self.rows.column_count)]
        self.static_reasons, self.static_counted = tuple(histogram), [f"{count} {reason}" for reason, count in histogram.items()]
        self.static_plugins, self.all_plugins = plugins
        self.post_filter_of, self.post_filters = post_filter_of, {}

    cpdef str message(self, Demand demand, Rows extra):
        """The message, with what ``extra`` uses counted as used. Also sets ``reasons``, ``plugins`` and ``post_filter``."""
        cdef int64_t counts[COLUMNS_MAX + 2]
        cdef Py_ssize_t index
        cdef list counted = self.static_counted[:], reasons = []
        count_shortages(self.rows, extra, demand, self.open_N, counts)
        for index in range(demand.size + 1):
            if counts[index]:
                reasons.append(self.shortages[demand.columns[index]] if index < demand.size else "Too many pods")
                counted.append(f"{counts[index]} {reasons[len(reasons) - 1]}")
        self.reasons, self.plugins = self.static_reasons + tuple(reasons), self.all_plugins if reasons else self.static_plugins
        hopeless_count = counts[demand.size + 1]
        if hopeless_count not in self.post_filters:
            self.post_filters[hopeless_count] = self.post_filter_of(hopeless_count)
        self.post_filter = self.post_filters[hopeless_count]
        counted.sort()
        text = f"{self.start} {', '.join(counted)}." if counted else self.start
        return f"{text} {self.post_filter.message}" if self.post_filter is not None and self.post_filter.message else text
