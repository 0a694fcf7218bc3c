cimport cython

from kubesim._core.batch.orders.rank_members cimport Members
from kubesim._core.formula.programs cimport FORMULAS_MAX, Formula, Formulas


@cython.final
cdef class RankFormulas(Formulas):
    cdef Members members
    cdef object source_of
    cdef int holdings_by_formula[FORMULAS_MAX]  # the bits of the ``HoldingSet`` that each recording has read
    cdef list sources              # a ``Source`` for each field, or None
    cdef bint reads_only_owners    # whether all formulas give the jobs of an owner equal keys
    cdef bint is_by_owner          # whether the rows of the present use are the owners, and not the members
    cdef const Formula *prepared   # the formula that has just written the next ranking's keys to the spare field, or NULL

    cdef const Formula *find(self, double now) except? NULL
    cdef int holdings_of(self, const Formula *formula) noexcept
