"""Summaries by which a search skips a subtree of waiting Pods. The ``Backlog`` and the array loop's ``Screen`` both use them.

Both keep their *entries* (Pods or gangs) in trees, and skip a subtree if its minimum of each resource fits on no node. That is cheap, but
can be too loose. If Pods wait for (cpu, GPUs) = (24, 0), (25, 0) and (2, 8), the minimum (2, 0) fits nearly anywhere, although no Pod does.

So a subtree can also have a *frontier*: its Pareto-minimal requests, here (24, 0) and (2, 8). Each is a *bound*, and *covers* the entries
that need at least as much. If no bound fits, no entry does. The size of a gang is one more amount. If there are too many bounds, similar
ones are merged into their minimum, which still covers them.

A frontier costs far more than a minimum. It is therefore built only for a large subtree in which several searches have found nothing,
and dropped when that subtree changes. A short queue builds none. Frontiers never change what a search finds: the reference is the
plain scan in tests/scheduler/test_backlog_frontiers.py.

``Backlog`` finds the Pods worth retrying for the scheduler, and ``Screen`` does so for the *array loop*, the compiled replay of a trace.
A gang of unequal Pods has a *family*: the gangs that share a record of failures to fit. The caller checks its bound against that record.
The *draft* is the frontier that is being built (frontier_drafts.pxi). A frontier's bounds follow it in memory, at ``frontier + 1``.
"""

cimport cython
from cpython.mem cimport PyMem_RawCalloc, PyMem_RawFree, PyMem_RawMalloc
from libc.math cimport INFINITY, fabs
from libc.string cimport memcpy, memmove

cdef enum:
    MISSES_MIN = 6  # building a frontier costs about as much as this many misses
    BLOCK_BYTES = 4096  # the least that is allocated at once; shrinks to 1

include "frontier_drafts.pxi"


@cython.final
cdef class Frontiers:
    """Builds and owns the frontiers of some trees, whose entries have ``width`` amounts. ``frontiers.pxd`` describes the attributes.

    To build one, call ``begin``, then ``new_entry`` or ``add_frontier`` for each part of the subtree, and then ``finish``.
    To search, call ``begin_search``, fill ``limits`` with the most of each amount that can fit, and check each ``next_candidate``.
    """

    def __cinit__(self, Py_ssize_t width):
        self.width = width
        self.bound_bytes = sizeof(Bound) + width * sizeof(double)
        self.size_min = SIZE_MIN
        self.misses_min = MISSES_MIN

    def __dealloc__(self):
        cdef Frontier *header
        PyMem_RawFree(self.draft)
        PyMem_RawFree(self.limits)
        while self.first != NULL:
            header = self.first
            self.first = header.next
            PyMem_RawFree(header)

    cdef bint begin(self) noexcept nogil:
        """Empty the draft. Return False if there is no memory for it; the subtree then does without a frontier."""
        if self.limits == NULL:
            self.limits = <double *> PyMem_RawMalloc(self.width * sizeof(double))
        if self.draft == NULL:
            self.draft = new_draft(self.width, self.bound_bytes)
        if self.limits == NULL or self.draft == NULL:
            return False
        clear_draft(<Draft *> self.draft)
        return True

    cdef Bound *new_entry(self) noexcept nogil:
        """Add the bound of one entry, which the caller must then fill."""
        return add_entry(<Draft *> self.draft)

    cdef void add_frontier(self, const Frontier *frontier) noexcept nogil:
        add_sorted(<Draft *> self.draft, frontier)

    cdef void finish(self, Subtree *subtree) noexcept nogil:
        """Make the draft the frontier of a subtree that has none."""
        cdef Draft *draft = <Draft *> self.draft
        cdef Py_ssize_t index
        reduce_draft(draft)
        subtree.frontier = new_frontier(self, draft.count)
        if subtree.frontier != NULL:
            for index in range(draft.count):
                memcpy(bound_at(subtree.frontier + 1, index, self.bound_bytes), draft.bounds[index], self.bound_bytes)

    cdef void drop(self, Subtree *subtree) noexcept nogil:
        free_frontier(subtree.frontier)
        subtree.frontier = NULL

    cdef const Bound *next_candidate(self, const Frontier *frontier, const Bound *refused) noexcept nogil:
        """Return the next bound that may fit, or NULL. ``refused`` is NULL at first, and then the last result, which has not fitted."""
        cdef const Bound *bound = bound_at(frontier + 1, 0, self.bound_bytes)
        cdef const Bound *end = bound_at(frontier + 1, frontier.count, self.bound_bytes)
        if refused != NULL:
            self.refused[self.refused_count % REFUSED_MAX] = refused
            self.refused_count = self.refused_count + 1  # the checked build cannot translate += here without the GIL
            bound = bound_at(refused, 1, self.bound_bytes)
        if bound != end and bound.family != NULL:  # such bounds come first, and the limits do not apply to them
            return bound
        # The bounds are sorted by their first amount, so none can fit after the first that exceeds its limit.
        while bound != end and amounts_of(bound)[0] <= self.limits[0]:
            if is_at_most(amounts_of(bound), self.limits, self.width) and not is_like_refused(self, bound):
                return bound
            bound = bound_at(bound, 1, self.bound_bytes)
        return NULL


cdef inline bint is_like_refused(Frontiers owner, const Bound *bound) noexcept nogil:
    """Return whether an easier bound has not fitted in this search. That saves a pass over the nodes for a gang."""
    cdef Py_ssize_t index
    for index in range(min(owner.refused_count, <Py_ssize_t> REFUSED_MAX)):
        if covers(owner.refused[index], bound, owner.width):
            return True
    return False


cdef Frontier *new_frontier(Frontiers owner, Py_ssize_t count) noexcept nogil:
    """Return a frontier with room for ``count`` bounds, or NULL if there is no memory."""
    cdef Py_ssize_t size_class = (count + CAPACITY_STEP - 1) // CAPACITY_STEP
    cdef Frontier **spares = &(<Draft *> owner.draft).spares[size_class]
    if spares[0] == NULL and not add_spares(owner, spares, size_class * CAPACITY_STEP):
        return NULL
    cdef Frontier *frontier = spares[0]
    spares[0] = frontier.next
    frontier.count = count
    return frontier


cdef bint add_spares(Frontiers owner, Frontier **spares, Py_ssize_t capacity) noexcept nogil:
    """Cut a new block into spare frontiers. Return False if there is no memory.

    malloc keeps small freed pieces in a cache. Single frontiers would thus fragment the memory of a run, which its results should reuse.
    """
    cdef Py_ssize_t frontier_bytes = sizeof(Frontier) + capacity * owner.bound_bytes
    cdef Py_ssize_t index
    cdef Py_ssize_t count = BLOCK_BYTES // frontier_bytes + 1
    cdef Frontier *frontier
    cdef Frontier *header = <Frontier *> PyMem_RawMalloc(sizeof(Frontier) + count * frontier_bytes)
    if header == NULL:
        return False
    header.next = owner.first
    owner.first = header
    for index in range(count):
        frontier = <Frontier *> (<char *> (header + 1) + index * frontier_bytes)
        frontier.link = spares
        free_frontier(frontier)
    return True


cdef inline void free_frontier(Frontier *frontier) noexcept nogil:
    """Push a frontier onto the list of the spare ones of its capacity, whose head ``link`` points to."""
    frontier.next = frontier.link[0]
    frontier.link[0] = frontier
