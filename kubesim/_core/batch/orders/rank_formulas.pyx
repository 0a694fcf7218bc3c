"""``RankFormulas``: run the formulas of a user's rank function. The queued jobs are the rows, and ``now`` is a request.

A formula that reads only the owners' amounts, as DRF does, runs once for each owner. Array suffixes: J jobs, Q the ranked jobs.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.formula.programs cimport fill
from kubesim._core.formula.structs cimport STEP
from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cpdef enum:
    BY_JOB, BY_OWNER, BY_POSITION

cdef enum:
    FEW_OWNERS_MAX = 64  # more of them are the rows only if as many jobs wait; shrinks to 2


@cython.final
cdef class Source:
    """Where one field comes from. Its values are divided by ``unit``.

    Args:
        index: BY_JOB, BY_OWNER, or BY_POSITION among the ranked jobs.
        values: A contiguous array of float64 or int64, which its owner keeps up to date. Or a function that returns a new one of float64.
            With BY_POSITION, it gets the ranked jobs.
    """

    cdef int index
    cdef object values
    cdef const void *items  # NULL for a function
    cdef bint has_integers
    cdef double unit

    def __init__(self, int index, values, double unit=1):
        self.index = index
        self.values = values
        self.unit = unit
        if not callable(values):
            self.items = memory_of(values, 8 * len(values))
            self.has_integers = values.dtype == np.int64


@cython.final
cdef class RankFormulas(Formulas):
    """The formulas of one rank. ``source_of(name, arguments)`` returns the ``Source`` of a field."""

    def __init__(self, Members members not None, source_of):
        Formulas.__init__(self, False)
        self.members = members
        self.source_of = source_of
        self.sources = []
        self.reads_only_owners = True

    cdef int add(self, recording, range_of) except -1:
        """Add a formula, right after its recording."""
        cdef Source source
        Formulas.add(self, recording, None)
        for field in self.fields[len(self.sources) :]:
            source = None if field is None or field[0] == "position" else self.source_of(*field)
            self.sources.append(source)
            self.reads_only_owners &= source is not None and source.index == BY_OWNER
        self.reads_only_owners &= not self.compares and not self.formulas[self.count - 1].has_leading

    cdef const Formula *find(self, double now) except? NULL:
        """Return the first formula whose conditions hold, or NULL."""
        cdef Py_ssize_t number
        cdef Py_ssize_t owner_count = self.members.head_O.shape[0]
        cdef bint is_exact = True
        self.is_by_owner = self.reads_only_owners and owner_count <= max(self.members.count, <Py_ssize_t> FEW_OWNERS_MAX)
        self.reserve(owner_count if self.is_by_owner else self.members.count)
        for number in range(len(self.sources)):
            if self.sources[number] is not None:
                is_exact &= pack(self, <Source> self.sources[number], self.packed + number * self.stride)
        for number in range(len(self.requests)):
            read = self.requests[number]
            fill(self.request_items + number * STEP, now if read is None else read())
        return self.first_passed() if is_exact else NULL

    @cython.overflowcheck(False)  # with it, Cython subtracts pointers as bytes
    cdef int holdings_of(self, const Formula *formula) noexcept:
        return self.holdings_by_formula[formula - &self.formulas[0]]


cdef bint pack(RankFormulas formulas, Source source, double *packed) except -1:
    """Write one field of all rows. Return False if a float cannot hold one of them."""
    cdef Members members = formulas.members
    cdef Py_ssize_t row
    cdef Py_ssize_t count = formulas.row_count
    cdef const int64_t *job_Q = members.job_Q
    cdef const int64_t *owner_J = &members.owner_J[0]
    cdef const double *values = <const double *> source.items
    if source.has_integers:
        return pack_integers(<const int64_t *> source.items, job_Q, count, packed)
    if values == NULL:
        array = source.values() if source.index == BY_OWNER else source.values(np.frombuffer(members.copy(), np.int64))
        values = <const double *> memory_of(array, (members.head_O.shape[0] if source.index == BY_OWNER else count) * sizeof(double))
    if source.index == BY_JOB:
        for row in range(count):
            packed[row] = values[job_Q[row]]
    elif source.index == BY_OWNER and not formulas.is_by_owner:
        for row in range(count):
            packed[row] = values[owner_J[job_Q[row]]]
    else:
        for row in range(count):
            packed[row] = values[row]
    if source.unit != 1:
        for row in range(count):
            packed[row] /= source.unit
    return True


@cython.overflowcheck(False)
cdef inline bint pack_integers(const int64_t *value_J, const int64_t *job_Q, Py_ssize_t count, double *packed) noexcept:
    cdef Py_ssize_t row
    cdef uint64_t all_bits = 0
    for row in range(count):
        packed[row] = value_J[job_Q[row]]
        all_bits |= <uint64_t> value_J[job_Q[row]] + (<uint64_t> 1 << 53)
    return not all_bits >> 54
