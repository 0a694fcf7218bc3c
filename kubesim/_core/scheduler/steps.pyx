"""The filters and scores of a ``Scan``, beside resources. Each is a few vector passes; those over Pod counts cost nothing without Pods.

The reference implementations are the numpy plugins that make these steps. Dimension key: N rows (the table's capacity).
"""

cimport cython
from libc.math cimport INFINITY, log
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy

from kubesim._core.scheduler.counts cimport Counts, Tally, Topology
from kubesim._core.scheduler.kernels cimport SCORE_MAX, Scale
from kubesim._core.scheduler.scan cimport Scan, Step

cdef enum:
    SPARSE_MAX = 128  # with more occupied domains, a pass over all rows is cheaper than visiting theirs


cdef int require_key(Scan scan, double *totals, Topology topology) except -1:
    """Close the rows that lack a topology key."""
    scan.expect_rows(topology.ids_N.shape[0])
    if topology.labelled is not None:
        scan.kernels.keep_between(totals, topology.labelled.values, 1, 1, scan.size)
    return 0


cdef void close_above(Scan scan, Tally tally, int64_t limit) noexcept:
    """Close the domains with more than ``limit`` Pods."""
    cdef Py_ssize_t index
    if tally.occupied_count > SPARSE_MAX or limit < 0:
        scan.kernels.keep_between(scan.totals.values, tally.dense(), 0, limit, scan.size)
        return
    for index in range(tally.occupied_count):
        if tally.count_V[tally.occupied[index]] > limit:
            tally.topology.add_to(scan.totals.values, tally.occupied[index], -INFINITY)


cdef void add_counts(Scan scan, double *raw, Tally tally, double weight) noexcept:
    cdef Py_ssize_t index
    if tally.occupied_count > SPARSE_MAX:
        scan.kernels.add(raw, tally.dense(), weight, 0, NULL, scan.size)
        return
    for index in range(tally.occupied_count):
        tally.topology.add_to(raw, tally.occupied[index], weight * tally.count_V[tally.occupied[index]])


cdef class Reject(Step):
    """Closes the rows where ``is_rejected_N`` (bool) is true."""

    cdef const uint8_t[::1] is_rejected_N

    def __cinit__(self, is_rejected_N not None):
        self.is_rejected_N, self.is_static = is_rejected_N, True

    cdef int apply(self, Scan scan) except -1:
        scan.kernels.reject(scan.totals.values, self.rejected(scan), scan.size)
        return 0

    cdef const uint8_t *rejected(self, Scan scan) except? NULL:
        scan.expect_rows(self.is_rejected_N.shape[0])
        return &self.is_rejected_N[0]


@cython.no_gc
cdef class AtLeast(Step):
    """Closes the rows where ``values_N`` (float64), as it is when the step runs, is below ``low``."""

    cdef const double[::1] values_N
    cdef double low

    def __cinit__(self, values_N not None, double low):
        self.values_N, self.low = values_N, low

    cdef int apply(self, Scan scan) except -1:
        scan.expect_rows(self.values_N.shape[0])
        scan.kernels.keep_between(scan.totals.values, &self.values_N[0], self.low, INFINITY, scan.size)
        return 0


@cython.no_gc
cdef class Apart(Step):
    """Required anti-affinity, or a host port: closes the domains that have a counted Pod."""

    cdef Counts counts
    cdef Topology topology

    def __cinit__(self, Counts counts not None, Topology topology not None):
        self.counts, self.topology = counts, topology

    cdef int apply(self, Scan scan) except -1:
        if self.counts.size:
            close_above(scan, scan.tally(self.counts, self.topology), 0)
        return 0


@cython.no_gc
cdef class Together(Step):
    """Required affinity: keeps the rows with a counted Pod in their domain of every topology.

    With ``may_begin``, all rows that have the keys are kept while no domain has one.
    """

    cdef Counts counts
    cdef list topologies
    cdef bint may_begin

    def __cinit__(self, Counts counts not None, list topologies not None, bint may_begin):
        self.counts, self.topologies, self.may_begin = counts, topologies, may_begin

    cdef int apply(self, Scan scan) except -1:
        cdef bint begins = self.may_begin
        cdef Py_ssize_t first = scan.tally_count
        for topology in self.topologies:
            require_key(scan, scan.totals.values, <Topology?> topology)
            begins &= scan.tally(self.counts, topology).occupied_count == 0
        if not begins:
            scan.tally_count = first
            for topology in self.topologies:
                tally = scan.tally(self.counts, topology)
                scan.kernels.keep_between(scan.totals.values, tally.dense(), 1, INFINITY, scan.size)
        return 0


@cython.no_gc
cdef class Skew(Step):
    """A hard spread constraint: keeps the domains with at most ``slack`` Pods more than the emptiest.

    With fewer domains than ``domain_count_min``, the emptiest counts as having none.
    """

    cdef Counts counts
    cdef Topology topology
    cdef int64_t slack, domain_count_min

    def __cinit__(self, Counts counts not None, Topology topology not None, int64_t slack, int64_t domain_count_min):
        self.counts, self.topology, self.slack, self.domain_count_min = counts, topology, slack, domain_count_min

    cdef int apply(self, Scan scan) except -1:
        cdef int64_t lowest
        require_key(scan, scan.totals.values, self.topology)
        if self.counts.size or self.slack < 0:
            tally = scan.tally(self.counts, self.topology)
            lowest = tally.minimum() if self.topology.domain_count >= self.domain_count_min else 0
            close_above(scan, tally, lowest + self.slack)
        return 0


cdef class Sample(Step):
    """Keeps the first ``wanted`` feasible rows of ``order`` (int64), going round from ``start``, which moves past the last of them."""

    cdef const int64_t[::1] order
    cdef public Py_ssize_t wanted, start

    def __cinit__(self):
        self.order = None

    def set_order(self, order not None):
        """Search these rows from now on."""
        self.order = order

    cdef int apply(self, Scan scan) except -1:
        if self.order is None or self.order.shape[0] == 0:
            return 0
        cdef Py_ssize_t row, found = 0, count = self.order.shape[0], place = <size_t> self.start % count
        cdef double *totals = scan.totals.values
        cdef double *kept = scan.scored.values
        for row in range(scan.size):
            kept[row] = -INFINITY
        for _ in range(count):
            row = self.order[place]
            if not 0 <= row < scan.size:
                raise IndexError(f"row {row} of {scan.size}")
            kept[row] = totals[row]
            found += totals[row] > -INFINITY
            place = place + 1 if place + 1 < count else 0
            if found == self.wanted:
                break
        self.start = place
        memcpy(totals, kept, scan.size * sizeof(double))
        return 0


cdef class Score(Step):
    """Adds ``weight * raw``; with ``by_maximum``, ``weight * (100 * raw / max)``. The caller keeps ``raw_N`` (float64) up to date."""

    cdef const double[::1] raw_N
    cdef double weight
    cdef bint by_maximum

    def __cinit__(self, raw_N not None, double weight, bint by_maximum):
        self.raw_N, self.weight, self.by_maximum, self.is_static = raw_N, weight, by_maximum, True

    cdef int apply(self, Scan scan) except -1:
        cdef double *totals = scan.totals.values
        cdef Scale scale = Scale(self.weight, 1, 0, SCORE_MAX, 0, 0, 0)
        scan.expect_rows(self.raw_N.shape[0])
        if not self.by_maximum:
            scan.kernels.add(totals, &self.raw_N[0], self.weight, 0, NULL, scan.size)
            return 0
        scan.kernels.extremes(&self.raw_N[0], totals, &scale, scan.size)
        if scale.low < scale.high and scale.high != 0:
            scale.divisor = scale.high
            scan.kernels.add_scaled(totals, &self.raw_N[0], totals, &scale, scan.size)
        return 0


cdef class Locality(Step):
    """ImageLocality: ``100 * (clamp(sum, low, high) - low) / (high - low)`` over ``images``, each (rows that have it, bytes)."""

    cdef list images
    cdef Scale scale

    def __cinit__(self, double weight, list images not None, double low, double high):
        self.images, self.is_static = images, True
        self.scale = Scale(weight, 1, -low * SCORE_MAX, SCORE_MAX, high - low, low, high)

    cdef int apply(self, Scan scan) except -1:
        cdef double *raw = scan.zeroed_raw()
        cdef Counts rows
        cdef double size
        cdef Py_ssize_t index
        for rows, size in self.images:
            rows.expect_rows(scan.size)
            for index in range(rows.size):
                raw[rows.entries[index].row] += size
        scan.kernels.add_scaled(scan.totals.values, raw, scan.totals.values, &self.scale, scan.size)
        return 0


@cython.no_gc
cdef class Attraction(Step):
    """Preferred affinity: ``raw = sum(pull * count)`` over ``terms``, each (counts, topology, pull).

    Normalized in float64: trunc(100 * ((raw - min) / (max - min))).
    """

    cdef double weight
    cdef list terms

    def __cinit__(self, double weight, list terms not None):
        self.weight, self.terms = weight, terms

    cdef int apply(self, Scan scan) except -1:
        cdef double *raw = NULL
        cdef Scale scale = Scale(self.weight, SCORE_MAX, 0, 1, 0, 0, 0)
        for counts, topology, pull in self.terms:
            if (<Counts?> counts).size:
                raw = raw if raw else scan.zeroed_raw()
                add_counts(scan, raw, scan.tally(counts, <Topology?> topology), pull)
        if raw:
            scan.kernels.extremes(raw, scan.totals.values, &scale, scan.size)
        if scale.low < scale.high:
            scale.offset, scale.divisor = -scale.low, scale.high - scale.low
            scan.kernels.add_scaled(scan.totals.values, raw, scan.totals.values, &scale, scan.size)
        return 0


@cython.no_gc
cdef class Evenness(Step):
    """Soft spread constraints: ``raw = round(sum(count * ln(domains + 2) + slack))`` over ``terms``, each (counts, topology, slack).

    Normalized: 100 * (max + min - raw) / max, or 100 when max is 0. With ``needs_all_keys`` a row that lacks a key gets 0 and is ignored.
    """

    cdef double weight
    cdef list terms
    cdef bint needs_all_keys

    def __cinit__(self, double weight, list terms not None, bint needs_all_keys):
        self.weight, self.terms, self.needs_all_keys = weight, terms, needs_all_keys

    cdef int apply(self, Scan scan) except -1:
        cdef double *scored = scan.totals.values
        cdef bint has_pods = False, lacks_keys = False
        cdef Scale scale = Scale(self.weight, 1, SCORE_MAX, -SCORE_MAX, 1, 0, 0)
        for counts, topology, _ in self.terms:
            has_pods |= (<Counts?> counts).size > 0
            lacks_keys |= (<Topology?> topology).labelled is not None
        if not has_pods and not lacks_keys:
            return 0
        if lacks_keys and self.needs_all_keys:
            scored = <double *> memcpy(scan.scored.values, scored, scan.size * sizeof(double))
            for _, topology, _ in self.terms:
                require_key(scan, scored, topology)
        cdef double *raw = self.raw_scores(scan, scored)
        scan.kernels.extremes(raw, scored, &scale, scan.size)
        if scale.high > 0:
            scale.offset, scale.divisor = (scale.high + scale.low) * SCORE_MAX, scale.high
        scan.kernels.add_scaled(scan.totals.values, raw, scored, &scale, scan.size)
        return 0

    cdef double *raw_scores(self, Scan scan, const double *scored) except NULL:
        cdef double *raw = scan.zeroed_raw()
        cdef const double *labelled
        cdef Topology topology
        cdef Py_ssize_t domain_count
        for counts, topology, slack in self.terms:
            tally = scan.tally(counts, topology)
            if topology.is_per_row:
                domain_count = scan.size - scan.kernels.count_equal(scored, -INFINITY, scan.size)
            else:
                domain_count = topology.domains_among(scored)
            labelled = NULL if topology.labelled is None else topology.labelled.values
            scan.kernels.add(raw, tally.dense(), log(domain_count + 2), slack, labelled, scan.size)
        return raw
