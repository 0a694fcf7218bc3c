"""``GainLog``: spare conservative backfilling the search for an earlier start, for most of the reservations that it keeps.

A *gain* is room that a node gets sooner than was planned, because a job has ended early or a reservation has moved. A reservation had the
earliest start when it was last searched. So an earlier one must overlap a later gain, on whose node one of its Pods then fits. For example,
a job of 100 s is reserved from t=500, and a node gains room from t=50 to t=120. Only starts before t=120 on that node need a test.

Reservations with equal requests have the same *shape*. If a gain is too short for one, it is for all that take as long.

Only the latest gains are kept. A reservation that has missed older ones is searched on all nodes, which by then costs less.
"""

cimport cython
from cpython.mem cimport PyMem_Free

from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.replay.position cimport ENDLESS

cdef enum:  # powers of two
    GAINS_MAX = 1024  # shrinks to 4
    SHAPES_MAX = 64   # shrinks to 2


cdef struct SlideTests:  # what ``may_slide`` has found for one reservation; each field has the ``row_bit`` of some nodes
    uint64_t tested_rows, sliding_rows


@cython.final
cdef class GainLog:
    """The latest gains. They are numbered from 0, and each reservation remembers how many it has seen."""

    def __init__(self, TimelineSearch search):
        self.search = search
        self.gains = <Gain *> reallocate(NULL, GAINS_MAX * sizeof(Gain))
        self.rows = <int32_t *> reallocate(NULL, GAINS_MAX * sizeof(int32_t))
        self.nodes.rows = self.rows
        self.nodes.first_entry = -1

    def __dealloc__(self):
        PyMem_Free(self.gains)
        PyMem_Free(self.rows)
        PyMem_Free(self.refusals)

    cdef void add(self, Gain gain) noexcept:
        cdef const Gain *last = &self.gains[(self.count - 1) & (<int> GAINS_MAX - 1)]
        if self.count > self.read_count and last.row == gain.row and last.start_ns == gain.start_ns and last.end_ns == gain.end_ns:
            return  # another Pod of the same gang
        self.gains[self.count & (<int> GAINS_MAX - 1)] = gain
        self.count += 1

    cdef bint has_all_since(self, int64_t seen_count) noexcept:
        """Return whether ``offers_start`` can answer for a reservation. A negative count stands for gains that were not logged."""
        if self.search is None:
            return False
        cdef bint has_all = seen_count >= max(self.count - <int> GAINS_MAX, 0)
        self.search.resources.shortcuts.forgotten_gains += not has_all
        return has_all

    cdef int64_t first_start_since(self, int64_t seen_count) noexcept:
        """Return a time before which no gain from a number on begins."""
        cdef int64_t number, first_ns = ENDLESS
        if seen_count < self.count - <int> GAINS_MAX:
            return 0
        for number in range(seen_count, self.count):
            first_ns = min(first_ns, self.gains[number & (<int> GAINS_MAX - 1)].start_ns)
        return first_ns

    cdef bint offers_start(self, const Mover *mover, int64_t seen_count) except -1:
        """Return whether the gains from a number on may give a reservation an earlier start. If so, set where to search for it."""
        cdef const Gain *gain
        cdef int64_t number, start_ns, before_ns
        cdef SlideTests slides = SlideTests(0, 0)
        if self.refusals == NULL:
            self.refusals = <Refusal *> zeroed(<size_t> SHAPES_MAX * <size_t> GAINS_MAX * sizeof(Refusal))
        cdef Refusal *refusals = self.refusals + (mover.shape & (<int> SHAPES_MAX - 1)) * <int> GAINS_MAX
        self.from_ns = ENDLESS
        self.before_ns = 0
        self.nodes.row_count = 0
        self.read_count = self.count  # a gain with a cached refusal must not stand for a later, equal one
        for number in range(seen_count, self.count):
            gain = &self.gains[number & (<int> GAINS_MAX - 1)]
            start_ns = max(mover.from_ns, gain.start_ns - mover.length_ns + 1)
            before_ns = min(gain.end_ns, mover.start_ns)
            if start_ns >= before_ns or not mover.pod.allowed_N[gain.row]:
                continue
            if not may_slide(self, mover, gain.row, &slides):
                start_ns = max(start_ns, first_use(self, mover, gain, number, &refusals[number & (<int> GAINS_MAX - 1)]))
            if start_ns < before_ns:
                self.from_ns = min(self.from_ns, start_ns)
                self.before_ns = max(self.before_ns, before_ns)
                self.rows[self.nodes.row_count] = gain.row
                self.nodes.row_count += 1
        return self.nodes.row_count > 0


cdef inline bint may_slide(GainLog self, const Mover *mover, int64_t row, SlideTests *tests) noexcept:
    """Return whether a reservation may start earlier on a node by using its own room there, which the timeline shows as taken."""
    cdef uint64_t bit = row_bit(row)
    if not mover.own_rows & bit:
        return False
    if not tests.tested_rows & bit or self.search.resources.row_count > 64:  # with more nodes, several share a bit
        tests.tested_rows |= bit
        tests.sliding_rows &= ~bit
        if self.search.first_on(row, mover.pod, mover.start_ns - 1, length_ns=1, before_ns=mover.start_ns) != ENDLESS:
            tests.sliding_rows |= bit
    return (tests.sliding_rows & bit) != 0


cdef inline int64_t first_use(GainLog self, const Mover *mover, const Gain *gain, int64_t number, Refusal *refusal) noexcept:
    """Return a lower bound of the starts at which a Pod fits on a gain's node and overlaps the gain; ENDLESS if there is none."""
    cdef bint is_cached = refusal.gain_count == number + 1 and refusal.shape == mover.shape and refusal.length_ns <= mover.length_ns
    if is_cached and refusal.before_ns >= mover.start_ns:
        self.search.resources.shortcuts.cached_refusals += 1
        return ENDLESS
    cdef int64_t from_ns = max(self.search.timeline.now_ns, gain.start_ns - mover.length_ns + 1)
    cdef int64_t start_ns = self.search.first_on(gain.row, mover.pod, from_ns, mover.length_ns, gain.end_ns)
    if start_ns >= mover.start_ns:
        refusal[0] = Refusal(number + 1, mover.shape, mover.length_ns, start_ns)
    return start_ns
