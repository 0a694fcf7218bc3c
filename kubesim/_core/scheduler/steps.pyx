"""The compiled filter and score plugins that the scheduler's ``Scan`` applies to all nodes at once, after the resource filter and scores.

A filter removes rows (nodes) from ``scan.feasible``, a set with one bit per row (row_sets.h).

A score works on the *items* of ``scan.parts``. An item is a set of feasible rows that get the same score, or a single row (parts.pyx):

1. It splits the parts, until all rows of each have the same input, such as the same number of Pods in their zone.
2. It computes a raw score for each item. ``add(sums, values, slope, offset, size)`` adds ``slope * value + offset`` to each sum.
3. ``extremes`` stores the lowest and highest raw score in a ``Scale``, and ``add_scaled`` adds the normalized score
   ``weight * floor(outer * (offset + slope * raw) / divisor)`` to ``parts.scores``.

A step sets ``is_static`` if placing a Pod does not change its result, so that the scan need not run it again for an identical Pod.

Affinity and spread steps count Pods. ``Counts`` has the matching Pods on each row, a ``Topology`` assigns the rows to domains (such as
zones), and ``DomainCounts`` has the sum per domain. Arrays that end in ``_N`` have an entry per row, and those in ``_V`` one per domain.
``Counts.size`` is the number of rows with such a Pod, and ``DomainCounts.occupied_count`` the number of domains with one.
``Topology.unlabelled`` is the set of the rows without the topology label, or NULL if there is none.

A *block* is 64 rows, or one word of a set. Any step may overwrite the set ``scan.scratch_rows``, and the arrays ``raw``, ``term`` and
``scored`` of the parts. ``parts.begin`` makes all feasible rows one part, unless an earlier score has done so.
The reference implementations are the numpy plugins that create these steps.
"""

cimport cython
from libc.math cimport INFINITY, log
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from kubesim._core.scheduler.counts cimport Counts, DomainCounts, Topology
from kubesim._core.scheduler.kernels cimport (
    BLOCK_ROWS, SCORE_MAX, Scale, add_row, clear_rows, copy_rows, has_row, intersect, set_bytes, subtract,
)
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.parts cimport Parts
from kubesim._core.scheduler.scan cimport Scan, Step

cdef enum:
    DISTINCT_MAX = 16  # with more distinct raw scores, splitting by each costs more than a score for each row


# ---- filters -------------------------------------------------------------------------------------------------------------------


cdef int require_key(Scan scan, uint64_t *rows, Topology topology) except -1:
    """Remove the rows whose node lacks the topology label from a set."""
    scan.check_row_count(topology.ids_N.shape[0])
    if topology.unlabelled:
        subtract(rows, topology.unlabelled, scan.block_count)
    return 0


cdef int reject_domains_above(Scan scan, DomainCounts sums, int64_t limit) except -1:
    """Reject the rows of the domains with more than ``limit`` Pods."""
    subtract(scan.feasible, sums.rows_above(limit, scan.scratch_rows), scan.block_count)
    return 0


cdef class Reject(Step):
    """Rejects the rows where ``is_rejected_N`` (bool) is true. The array is read once, when the step first runs."""

    cdef const uint8_t[::1] is_rejected_N
    cdef list memory
    cdef uint64_t *rejected

    def __cinit__(self, is_rejected_N not None):
        self.is_rejected_N = is_rejected_N
        self.memory = []
        self.is_static = True

    cdef int apply(self, Scan scan) except -1:
        cdef Py_ssize_t block_count = self.is_rejected_N.shape[0] // BLOCK_ROWS
        scan.check_row_count(self.is_rejected_N.shape[0])
        if not self.rejected:
            self.rejected = <uint64_t *> allocate(self.memory, set_bytes(block_count))
            scan.kernels.pack(self.rejected, &self.is_rejected_N[0], block_count)
        subtract(scan.feasible, self.rejected, scan.block_count)
        return 0


@cython.no_gc
cdef class MinimumFilter(Step):
    """Rejects the rows where ``values_N`` (float64) is below ``low``. The array is read each time the step runs."""

    cdef const double[::1] values_N
    cdef double low

    def __cinit__(self, values_N not None, double low):
        self.values_N = values_N
        self.low = low

    cdef int apply(self, Scan scan) except -1:
        scan.check_row_count(self.values_N.shape[0])
        scan.kernels.keep_at_least(scan.feasible, &self.values_N[0], self.low, scan.block_count)
        return 0


@cython.no_gc
cdef class AntiAffinityFilter(Step):
    """Required Pod anti-affinity, or a host port conflict: rejects the domains that contain a Pod in ``counts``."""

    cdef Counts counts
    cdef Topology topology

    def __cinit__(self, Counts counts not None, Topology topology not None):
        self.counts = counts
        self.topology = topology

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
        self.counts = counts
        self.topologies = topologies
        self.allows_first_pod = allows_first_pod

    cdef int apply(self, Scan scan) except -1:
        cdef bint is_first_pod = self.allows_first_pod
        cdef Py_ssize_t pool_position = scan.sums_used  # each ``sum_by_domain`` takes the next ``DomainCounts`` from the scan's pool
        for topology in self.topologies:
            require_key(scan, scan.feasible, <Topology?> topology)
            is_first_pod &= scan.sum_by_domain(self.counts, topology).occupied_count == 0
        if not is_first_pod:
            scan.sums_used = pool_position  # rewind the scan's pool, so that the sums computed above are reused
            for topology in self.topologies:
                sums = scan.sum_by_domain(self.counts, topology)
                intersect(scan.feasible, sums.rows_above(0, scan.scratch_rows), scan.block_count)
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
        self.counts = counts
        self.topology = topology
        self.slack = slack
        self.domain_count_min = domain_count_min

    cdef int apply(self, Scan scan) except -1:
        cdef int64_t lowest
        require_key(scan, scan.feasible, self.topology)
        if self.counts.size or self.slack < 0:  # otherwise every domain has 0 Pods, and passes
            sums = scan.sum_by_domain(self.counts, self.topology)
            lowest = sums.minimum() if self.topology.domain_count >= self.domain_count_min else 0
            reject_domains_above(scan, sums, lowest + self.slack)
        return 0


cdef class SearchStart:
    """The index in the search order at which a scheduler's next search for feasible nodes begins. All its ``Sample`` steps share it."""

    cdef public Py_ssize_t index


cdef class Sample(Step):
    """percentageOfNodesToScore: keeps only the first ``wanted`` feasible rows of ``order`` (int64).

    The filters must reject the rows that are not in ``order``, since this step removes nothing if all of ``order`` is wanted.
    The search begins at ``start`` and wraps around. Afterwards ``start`` points past the last row that was examined.
    The step itself never changes, so a plan may cache it.
    """

    cdef const int64_t[::1] order
    cdef Py_ssize_t wanted
    cdef SearchStart start

    def __cinit__(self, order not None, Py_ssize_t wanted, SearchStart start not None):
        self.order = order
        self.wanted = wanted
        self.start = start

    cdef int apply(self, Scan scan) except -1:
        if self.order.shape[0] == 0:
            return 0
        cdef Py_ssize_t row
        cdef Py_ssize_t found = 0
        cdef Py_ssize_t count = self.order.shape[0]
        cdef Py_ssize_t position = <size_t> self.start.index % count
        if self.wanted >= count:  # as in any cluster of under 100 nodes
            self.start.index = position
            return 0
        cdef uint64_t *examined = clear_rows(scan.scratch_rows, scan.block_count)
        for _ in range(count):
            row = self.order[position]
            if not 0 <= row < scan.size:
                raise IndexError(f"row {row} of {scan.size}")
            add_row(examined, row)
            found += has_row(scan.feasible, row)
            position = position + 1 if position + 1 < count else 0
            if found == self.wanted:
                break
        self.start.index = position
        intersect(scan.feasible, examined, scan.block_count)
        return 0


# ---- scores --------------------------------------------------------------------------------------------------------------------


cdef class Score(Step):
    """Adds ``weight * raw``; with ``by_maximum``, ``weight * (100 * raw / max)``. ``raw_N`` (float64) must not change.

    Set ``is_reused`` if the step serves many Pods. It then pays to look for the rows with equal raw scores, in O(rows).
    """

    cdef const double[::1] raw_N
    cdef double weight
    cdef bint by_maximum, is_reused
    cdef list memory
    cdef uint64_t *sets  # for each raw score but the lowest, the set of the rows that reach it
    cdef Py_ssize_t set_count

    def __cinit__(self, raw_N not None, double weight, bint by_maximum, bint is_reused=False):
        self.raw_N = raw_N
        self.weight = weight
        self.by_maximum = by_maximum
        self.is_reused = is_reused
        self.is_static = True

    cdef int apply(self, Scan scan) except -1:
        cdef Parts parts = scan.parts
        cdef Scale scale = Scale(weight=self.weight, outer=1, offset=0, slope=SCORE_MAX, divisor=0, low=0, high=0)
        scan.check_row_count(self.raw_N.shape[0])
        self.split(scan)
        cdef const double *raw = parts.values_of(&self.raw_N[0])
        if not self.by_maximum:
            scan.kernels.add(parts.scores, raw, self.weight, 0, parts.size)
            return 0
        scan.kernels.extremes(raw, parts.scores, &scale, parts.size)
        if scale.low < scale.high and scale.high != 0:  # a score that is equal on all feasible rows cannot change the choice
            scale.divisor = scale.high
            scan.kernels.add_scaled(parts.scores, raw, parts.scores, &scale, parts.size)
        return 0

    cdef int split(self, Scan scan) except -1:
        """Split the scan's parts until all rows of each have the same raw score."""
        cdef Py_ssize_t index
        cdef Py_ssize_t block_count = self.raw_N.shape[0] // BLOCK_ROWS
        if self.is_reused and self.memory is None:  # ``find_sets`` has not run yet
            self.find_sets(scan, block_count)
        if not self.sets:
            return scan.parts.split_into_rows()
        scan.parts.begin()
        for index in range(self.set_count):
            scan.parts.split(self.sets + index * block_count)
        return 0

    cdef int find_sets(self, Scan scan, Py_ssize_t block_count) except -1:
        """Fill ``sets``, unless there are too many distinct raw scores. For the scores [0, 5, 9, 5], they are {1, 2, 3} and {2}."""
        cdef Py_ssize_t index
        cdef list distinct = sorted(set(self.raw_N.base.tolist()))
        self.memory = []
        self.set_count = len(distinct) - 1
        if len(distinct) <= DISTINCT_MAX:
            self.sets = <uint64_t *> allocate(self.memory, self.set_count * set_bytes(block_count))
            memset(self.sets, 0xFF, self.set_count * set_bytes(block_count))
            for index in range(self.set_count):
                scan.kernels.keep_at_least(self.sets + index * block_count, &self.raw_N[0], distinct[index + 1], block_count)
        return 0


cdef class ImageLocalityScore(Step):
    """The ImageLocality score: ``100 * (clamp(sum, low, high) - low) / (high - low)``.

    ``images`` has a pair (the rows that have the image, its size in bytes) for each image. ``sum`` adds the sizes of a row's images.
    """

    cdef list images
    cdef Scale scale

    def __cinit__(self, double weight, list images not None, double low, double high):
        self.images = images
        self.is_static = True
        self.scale = Scale(weight=weight, outer=1, offset=-low * SCORE_MAX, slope=SCORE_MAX, divisor=high - low, low=low, high=high)

    cdef int apply(self, Scan scan) except -1:
        cdef Parts parts = scan.parts
        parts.begin()
        for rows, _ in self.images:
            parts.split((<Counts?> rows).row_set(scan.block_count))
        cdef double *raw = parts.zeroed(parts.raw)
        for rows, size in self.images:
            parts.assign(parts.zeroed(parts.term), (<Counts> rows).row_set(scan.block_count), size)
            scan.kernels.add(raw, parts.term, 1, 0, parts.size)
        scan.kernels.add_scaled(parts.scores, raw, parts.scores, &self.scale, parts.size)
        return 0


cdef bint have_pods(list terms) except -1:
    """Return whether any term, which is (counts, topology, number), counts a Pod."""
    for counts, _, _ in terms:
        if (<Counts?> counts).size:
            return True
    return False


cdef int split_by_counts(Scan scan, list terms) except -1:
    """Split the parts until all rows of each have the same count in every term."""
    cdef Py_ssize_t pool_position = scan.sums_used
    scan.parts.begin()
    for counts, topology, _ in terms:
        scan.parts.split_by_counts(scan.sum_by_domain(<Counts?> counts, <Topology?> topology))
    scan.sums_used = pool_position  # rewind the scan's pool, so that the score reuses these sums
    return 0


@cython.no_gc
cdef class AffinityScore(Step):
    """Preferred Pod affinity and anti-affinity: ``raw = sum(term_weight * count)`` over ``terms``, each (counts, topology, weight).

    Normalized in float64: trunc(100 * ((raw - min) / (max - min))).
    """

    cdef double weight
    cdef list terms

    def __cinit__(self, double weight, list terms not None):
        self.weight = weight
        self.terms = terms

    cdef int apply(self, Scan scan) except -1:
        cdef Parts parts = scan.parts
        cdef Scale scale = Scale(weight=self.weight, outer=SCORE_MAX, offset=0, slope=1, divisor=0, low=0, high=0)
        if not have_pods(self.terms):
            return 0
        split_by_counts(scan, self.terms)
        cdef double *raw = parts.zeroed(parts.raw)
        for counts, topology, term_weight in self.terms:
            sums = scan.sum_by_domain(counts, topology)
            if sums.occupied_count:
                scan.kernels.add(raw, parts.counts_of(sums), term_weight, 0, parts.size)
        scan.kernels.extremes(raw, parts.scores, &scale, parts.size)
        if scale.low < scale.high:
            scale.offset = -scale.low
            scale.divisor = scale.high - scale.low
            scan.kernels.add_scaled(parts.scores, raw, parts.scores, &scale, parts.size)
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
    cdef list incomplete  # the topologies whose label some node lacks
    cdef bint needs_all_keys

    def __cinit__(self, double weight, list terms not None, bint needs_all_keys):
        self.weight = weight
        self.terms = terms
        self.needs_all_keys = needs_all_keys
        self.incomplete = [topology for _, topology, _ in terms if (<Topology?> topology).unlabelled]

    cdef int apply(self, Scan scan) except -1:
        cdef Parts parts = scan.parts
        cdef Topology topology
        # These coefficients give every row 100. They are replaced below unless the highest raw score is 0.
        cdef Scale scale = Scale(weight=self.weight, outer=1, offset=SCORE_MAX, slope=-SCORE_MAX, divisor=1, low=0, high=0)
        if not self.incomplete and not have_pods(self.terms):  # all rows would get the same score
            return 0
        split_by_counts(scan, self.terms)
        for topology in self.incomplete:
            parts.split(topology.unlabelled)
        cdef double *scored = parts.scores  # the items that take part in the score are those where this is finite
        cdef uint64_t *scored_rows = scan.feasible
        if self.incomplete and self.needs_all_keys:  # exclude the rows without a label in copies, because they remain feasible
            scored = <double *> memcpy(parts.scored, scored, parts.size * sizeof(double))
            scored_rows = copy_rows(scan.scratch_rows, scored_rows, scan.block_count)
            for topology in self.incomplete:
                parts.assign(scored, topology.unlabelled, -INFINITY)
                require_key(scan, scored_rows, topology)
        cdef double *raw = self.raw_scores(scan, scored_rows)
        scan.kernels.extremes(raw, scored, &scale, parts.size)
        if scale.high > 0:
            scale.offset = (scale.high + scale.low) * SCORE_MAX
            scale.divisor = scale.high
        scan.kernels.add_scaled(parts.scores, raw, scored, &scale, parts.size)
        return 0

    cdef double *raw_scores(self, Scan scan, const uint64_t *scored_rows) except NULL:
        """Return ``sum(count * ln(domains + 2) + slack)`` for each item, over the terms whose topology label its rows have."""
        cdef Parts parts = scan.parts
        cdef double *raw = parts.zeroed(parts.raw)
        cdef Topology topology
        cdef double slope
        for counts, topology, slack in self.terms:
            item_counts = parts.counts_of(scan.sum_by_domain(counts, topology))
            slope = log(count_domains_among(scan, topology, scored_rows) + 2)
            if topology.unlabelled:
                scan.kernels.add(parts.zeroed(parts.term), item_counts, slope, slack, parts.size)
                parts.assign(parts.term, topology.unlabelled, 0)
                scan.kernels.add(raw, parts.term, 1, 0, parts.size)
            else:
                scan.kernels.add(raw, item_counts, slope, slack, parts.size)
        return raw


cdef Py_ssize_t count_domains_among(Scan scan, Topology topology, const uint64_t *rows) noexcept:
    """Return how many domains have a row in a set."""
    cdef Py_ssize_t domain
    cdef Py_ssize_t count = 0
    if topology.is_per_row:  # as with kubernetes.io/hostname
        return scan.kernels.count_rows(rows, scan.block_count)
    for domain in range(topology.value_count):
        count += topology.has_row_in(domain, rows)
    return count
