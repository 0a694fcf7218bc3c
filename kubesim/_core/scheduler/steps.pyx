"""The compiled filter and score plugins that the scheduler's ``Scan`` applies to all nodes at once, after the resource filter and scores.

Each step updates ``scan.totals``, the summed score of each row (node), with the vector loops in ``scan.kernels``:

- A filter sets the total of a rejected row to -inf. For example, ``keep_between(totals, values, low, high, size)`` rejects the rows whose
  value is not in [low, high].
- A score first computes a raw score for each row. ``extremes`` then stores the lowest and highest one in a ``Scale``, and ``add_scaled``
  adds the normalized score ``weight * floor(outer * (offset + slope * raw) / divisor)`` to the totals.
- ``add(sums, values, slope, offset, factors, size)`` adds ``slope * value + offset`` to each sum, times the row's factor unless
  ``factors`` is NULL.

A step sets ``is_static`` if placing a Pod does not change its result, so that the scan need not run it again for an identical Pod.

Affinity and spread steps count Pods. ``Counts`` has the matching Pods on each row, a ``Topology`` assigns the rows to domains (such as
zones), and ``DomainCounts`` has the sum per domain. Arrays that end in ``_N`` have an entry per row, and those in ``_V`` one per domain.
The reference implementations are the numpy plugins that create these steps.
"""

cimport cython
from libc.math cimport INFINITY, log
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy

from kubesim._core.scheduler.counts cimport Counts, DomainCounts, Topology
from kubesim._core.scheduler.kernels cimport SCORE_MAX, Scale
from kubesim._core.scheduler.scan cimport Scan, Step

cdef enum:
    SPARSE_MAX = 128  # if more domains are occupied (have a matching Pod), one pass over all rows is cheaper than one per domain


cdef int require_key(Scan scan, double *totals, Topology topology) except -1:
    """Reject the rows whose node lacks the topology label."""
    scan.check_row_count(topology.ids_N.shape[0])
    if topology.has_key is not None:  # ``has_key`` is 1 on the rows that have the label, or None if all rows have it
        scan.kernels.keep_between(totals, topology.has_key.values, 1, 1, scan.size)
    return 0


cdef void reject_domains_above(Scan scan, DomainCounts sums, int64_t limit) noexcept:
    """Reject the rows of the domains with more than ``limit`` Pods."""
    cdef Py_ssize_t index
    if sums.occupied_count > SPARSE_MAX or limit < 0:
        scan.kernels.keep_between(scan.totals.values, sums.dense(), 0, limit, scan.size)
        return
    for index in range(sums.occupied_count):
        if sums.count_V[sums.occupied[index]] > limit:
            sums.topology.add_to(scan.totals.values, sums.occupied[index], -INFINITY)


cdef void add_counts(Scan scan, double *raw, DomainCounts sums, double weight) noexcept:
    """Add ``weight`` times the Pod count of each row's domain to ``raw``."""
    cdef Py_ssize_t index
    if sums.occupied_count > SPARSE_MAX:
        scan.kernels.add(raw, sums.dense(), weight, 0, NULL, scan.size)
        return
    for index in range(sums.occupied_count):
        sums.topology.add_to(raw, sums.occupied[index], weight * sums.count_V[sums.occupied[index]])


cdef class Reject(Step):
    """Rejects the rows where ``is_rejected_N`` (bool) is true."""

    cdef const uint8_t[::1] is_rejected_N

    def __cinit__(self, is_rejected_N not None):
        self.is_rejected_N, self.is_static = is_rejected_N, True

    cdef int apply(self, Scan scan) except -1:
        scan.kernels.reject(scan.totals.values, self.rejected_mask(scan), scan.size)
        return 0

    cdef const uint8_t *rejected_mask(self, Scan scan) except? NULL:
        scan.check_row_count(self.is_rejected_N.shape[0])
        return &self.is_rejected_N[0]


@cython.no_gc
cdef class MinimumFilter(Step):
    """Rejects the rows where ``values_N`` (float64) is below ``low``. The array is read each time the step runs."""

    cdef const double[::1] values_N
    cdef double low

    def __cinit__(self, values_N not None, double low):
        self.values_N, self.low = values_N, low

    cdef int apply(self, Scan scan) except -1:
        scan.check_row_count(self.values_N.shape[0])
        scan.kernels.keep_between(scan.totals.values, &self.values_N[0], self.low, INFINITY, scan.size)
        return 0


@cython.no_gc
cdef class AntiAffinityFilter(Step):
    """Required Pod anti-affinity, or a host port conflict: rejects the domains that contain a Pod in ``counts``."""

    cdef Counts counts
    cdef Topology topology

    def __cinit__(self, Counts counts not None, Topology topology not None):
        self.counts, self.topology = counts, topology

    cdef int apply(self, Scan scan) except -1:
        if self.counts.size:
            reject_domains_above(scan, scan.sum_by_domain(self.counts, self.topology), limit=0)
        return 0


@cython.no_gc
cdef class AffinityFilter(Step):
    """Required Pod affinity: keeps a row only if, for every topology, its domain contains a Pod in ``counts``.

    With ``allows_first_pod``, all rows with the topology labels are kept while no domain contains such a Pod. This lets the first of
    several Pods with affinity to each other be scheduled.
    """

    cdef Counts counts
    cdef list topologies
    cdef bint allows_first_pod

    def __cinit__(self, Counts counts not None, list topologies not None, bint allows_first_pod):
        self.counts, self.topologies, self.allows_first_pod = counts, topologies, allows_first_pod

    cdef int apply(self, Scan scan) except -1:
        cdef bint is_first_pod = self.allows_first_pod
        cdef Py_ssize_t pool_position = scan.sums_used  # each ``sum_by_domain`` takes the next ``DomainCounts`` from the scan's pool
        for topology in self.topologies:
            require_key(scan, scan.totals.values, <Topology?> topology)
            is_first_pod &= scan.sum_by_domain(self.counts, topology).occupied_count == 0
        if not is_first_pod:
            scan.sums_used = pool_position  # rewind the scan's pool, so that the sums computed above are reused
            for topology in self.topologies:
                sums = scan.sum_by_domain(self.counts, topology)
                scan.kernels.keep_between(scan.totals.values, sums.dense(), 1, INFINITY, scan.size)
        return 0


@cython.no_gc
cdef class SpreadFilter(Step):
    """A DoNotSchedule topology spread constraint: keeps the domains with at most ``slack`` more Pods than the emptiest domain.

    ``slack`` is maxSkew, less 1 if the constraint selects the Pod itself.
    With fewer domains than ``domain_count_min`` (minDomains), the emptiest domain counts as having no Pods.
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
            sums = scan.sum_by_domain(self.counts, self.topology)
            lowest = sums.minimum() if self.topology.domain_count >= self.domain_count_min else 0
            reject_domains_above(scan, sums, lowest + self.slack)
        return 0


cdef class Sample(Step):
    """percentageOfNodesToScore: keeps only the first ``wanted`` feasible rows of ``order`` (int64). The filters reject all others.

    The search begins at index ``start`` and wraps around. Afterwards ``start`` points past the last row that was examined.
    """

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
        cdef Py_ssize_t row, found = 0
        cdef Py_ssize_t count = self.order.shape[0]
        cdef Py_ssize_t position = <size_t> self.start % count
        if self.wanted >= count:  # as in any cluster of under 100 nodes
            self.start = position
            return 0
        cdef double *totals = scan.totals.values
        cdef double *kept = scan.scored.values  # scratch space for the new totals; rows that are not examined stay at -inf
        for row in range(scan.size):
            kept[row] = -INFINITY
        for _ in range(count):
            row = self.order[position]
            if not 0 <= row < scan.size:
                raise IndexError(f"row {row} of {scan.size}")
            kept[row] = totals[row]
            found += totals[row] > -INFINITY
            position = position + 1 if position + 1 < count else 0
            if found == self.wanted:
                break
        self.start = position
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
        cdef Scale scale = Scale(weight=self.weight, outer=1, offset=0, slope=SCORE_MAX, divisor=0, low=0, high=0)
        scan.check_row_count(self.raw_N.shape[0])
        if not self.by_maximum:
            scan.kernels.add(totals, &self.raw_N[0], self.weight, 0, NULL, scan.size)
            return 0
        scan.kernels.extremes(&self.raw_N[0], totals, &scale, scan.size)
        if scale.low < scale.high and scale.high != 0:  # a score that is equal on all feasible rows cannot change the choice
            scale.divisor = scale.high
            scan.kernels.add_scaled(totals, &self.raw_N[0], totals, &scale, scan.size)
        return 0


cdef class ImageLocalityScore(Step):
    """The ImageLocality score: ``100 * (clamp(sum, low, high) - low) / (high - low)``.

    ``images`` has a pair (the rows that have the image, its size in bytes) for each image. ``sum`` adds the sizes of a row's images.
    """

    cdef list images
    cdef Scale scale

    def __cinit__(self, double weight, list images not None, double low, double high):
        self.images, self.is_static = images, True
        self.scale = Scale(weight=weight, outer=1, offset=-low * SCORE_MAX, slope=SCORE_MAX, divisor=high - low, low=low, high=high)

    cdef int apply(self, Scan scan) except -1:
        cdef double *raw = scan.zeroed_raw()
        cdef Counts rows
        cdef double size
        cdef Py_ssize_t index
        for rows, size in self.images:
            rows.check_row_count(scan.size)
            for index in range(rows.size):
                raw[rows.entries[index].row] += size
        scan.kernels.add_scaled(scan.totals.values, raw, scan.totals.values, &self.scale, scan.size)
        return 0


@cython.no_gc
cdef class AffinityScore(Step):
    """Preferred Pod affinity and anti-affinity: ``raw = sum(term_weight * count)`` over ``terms``, each (counts, topology, weight).

    Normalized in float64: trunc(100 * ((raw - min) / (max - min))).
    """

    cdef double weight
    cdef list terms

    def __cinit__(self, double weight, list terms not None):
        self.weight, self.terms = weight, terms

    cdef int apply(self, Scan scan) except -1:
        cdef double *raw = NULL  # stays NULL if no Pod matches any term
        cdef Scale scale = Scale(weight=self.weight, outer=SCORE_MAX, offset=0, slope=1, divisor=0, low=0, high=0)
        for counts, topology, term_weight in self.terms:
            if (<Counts?> counts).size:
                if not raw:
                    raw = scan.zeroed_raw()
                add_counts(scan, raw, scan.sum_by_domain(counts, <Topology?> topology), term_weight)
        if not raw:
            return 0
        scan.kernels.extremes(raw, scan.totals.values, &scale, scan.size)
        if scale.low < scale.high:
            scale.offset, scale.divisor = -scale.low, scale.high - scale.low
            scan.kernels.add_scaled(scan.totals.values, raw, scan.totals.values, &scale, scan.size)
        return 0


@cython.no_gc
cdef class SpreadScore(Step):
    """The score of ScheduleAnyway topology spread constraints. Each of ``terms`` is (counts, topology, slack), with slack = maxSkew - 1.

        raw   = round(sum(count * ln(domains + 2) + slack))
        score = 100 * (max + min - raw) / max, or 100 if max is 0

    With ``needs_all_keys``, a row that lacks a topology label gets 0 and is left out of the normalization.
    """

    cdef double weight
    cdef list terms
    cdef bint needs_all_keys

    def __cinit__(self, double weight, list terms not None, bint needs_all_keys):
        self.weight, self.terms, self.needs_all_keys = weight, terms, needs_all_keys

    cdef int apply(self, Scan scan) except -1:
        cdef double *scored = scan.totals.values  # the rows that take part in the score are those where this is finite
        cdef bint has_pods = False, lacks_keys = False
        # These coefficients give every row 100. They are replaced below unless the highest raw score is 0.
        cdef Scale scale = Scale(weight=self.weight, outer=1, offset=SCORE_MAX, slope=-SCORE_MAX, divisor=1, low=0, high=0)
        for counts, topology, _ in self.terms:
            has_pods |= (<Counts?> counts).size > 0
            lacks_keys |= (<Topology?> topology).has_key is not None
        if not has_pods and not lacks_keys:
            return 0
        if lacks_keys and self.needs_all_keys:  # exclude the rows without a label in a copy, because they remain feasible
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
        """Return ``sum(count * ln(domains + 2) + slack)`` for each row, over the terms whose topology label the row has."""
        cdef double *raw = scan.zeroed_raw()
        cdef const double *has_key
        cdef Topology topology
        cdef Py_ssize_t domain_count
        for counts, topology, slack in self.terms:
            sums = scan.sum_by_domain(counts, topology)
            if topology.is_per_row:  # each row is a domain, as with kubernetes.io/hostname, so count the scored rows
                domain_count = scan.size - scan.kernels.count_equal(scored, -INFINITY, scan.size)
            else:
                domain_count = topology.domains_among(scored)
            has_key = NULL if topology.has_key is None else topology.has_key.values
            scan.kernels.add(raw, sums.dense(), log(domain_count + 2), slack, has_key, scan.size)
        return raw
