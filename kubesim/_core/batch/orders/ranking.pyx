"""``Ranking``: call a user's rank function with the jobs of a batch queue, and keep the keys that it returns.

The usual answers are copied here: an array of numbers, or a pair of arrays of which the first has small whole numbers, such as
``(-jobs.priority, jobs.duration)``. The first array of a pair then acts as the priority of a ``Ranked`` job, and the second as its key.
Python code converts any other answer to one array of floats, or reports what is wrong with it.

A pure function is recorded as a score is (_core/formula/formula_scorer.pyx), and its formula then gives the keys.

Array suffixes: O owners, and Q the ranked jobs. Those are in ascending order, which is the order of arrival.
"""

cimport cython
from cpython.buffer cimport PyBUF_RECORDS_RO, PyBuffer_Release, PyObject_GetBuffer
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, fabs
from libc.stdint cimport INT32_MAX, INT32_MIN, uint8_t
from libc.string cimport memcpy

from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.orders.rank_formulas cimport RankFormulas
from kubesim._core.batch.orders.rank_members cimport CHANGES_MAX, NO_HEAD, count_below
from kubesim._core.formula.pacing cimport Pacing
from kubesim._core.formula.programs cimport FORMULAS_MAX, Formula

from kubesim.interruptions import raise_if_interruption

import numpy as np

cdef object ndarray = np.ndarray
cdef object asarray = np.asarray
cdef object frombuffer = np.frombuffer
cdef object INT64 = np.dtype(np.int64)
cdef object FLOAT64 = np.dtype(np.float64)
cdef object SECOND = 1_000_000_000  # a Python int, whose division rounds only once
cdef double EXACT_INTEGER_LIMIT = 2.0**53

cdef enum:
    JOBS_PER_USE = 256  # a call with so many more jobs costs as much as one more call


@cython.final
cdef class HoldingSet:
    """A set of *holdings*, the values that the start of a job changes. Each is one bit, since each ranking fills and empties the set."""

    def __bool__(self):
        return self.bits != 0

    def __contains__(self, int holding):
        return self.bits & holding != 0

    def add(self, int holding):
        self.bits |= holding

    def clear(self):
        self.bits = 0


@cython.final
cdef class Ranking:
    """The jobs to rank, and the last answer.

    Args:
        rank: The ``RankFunction``.
        keys: The ``SortKeys``, which converts unusual answers, words the errors, and knows the sources of a formula's fields.
        jobs_of: Returns the function's first argument, given a read-only array of jobs.
        holdings_read: The set to which those jobs add each holding that is read.
    """

    def __init__(self, owner_J, Py_ssize_t owner_count, rank, keys, jobs_of, HoldingSet holdings_read not None):
        self.rank = rank
        self.keys = keys
        self.jobs_of = jobs_of
        self.holdings_read = holdings_read
        self.pacing = <Pacing?> rank.pacing
        self.members = Members(owner_J, owner_count)
        self.key_O = np.zeros(owner_count)
        self.key_Q = <double *> reallocate(NULL, len(owner_J) * sizeof(double))
        self.priority_Q = <int32_t *> reallocate(NULL, len(owner_J) * sizeof(int32_t))

    def __dealloc__(self):
        PyMem_Free(self.key_Q)
        PyMem_Free(self.priority_Q)

    cdef int set_member(self, Py_ssize_t job, bint is_member) except -1:
        """Add a job that is no member, or remove one that is."""
        if self.members.change_count == CHANGES_MAX:
            self.complete()
        if self.is_deferred:
            self.members.changes[self.members.change_count] = job
            self.members.change_count += 1
        self.members.flip(job)

    cdef int call(self, int64_t now_ns) except -1:
        """Rank the members."""
        self.find_first(now_ns)
        return self.complete()

    cdef int find_first(self, int64_t now_ns) except -1:
        """Like ``call``, but only ``count`` and ``first`` are valid until ``complete``."""
        self.now_ns = now_ns
        self.count = self.members.count
        self.is_deferred = False
        self.members.change_count = 0
        if self.log is not None and self.log.begin_call():
            return call_function(self, self.log.repeat_entry)
        if not rank_by_formula(self):
            call_function(self, self.rank.function)
        if self.log is not None:
            self.log.end_call()

    cdef int complete(self) except -1:
        """Give each job of the last ranking its key."""
        cdef Py_ssize_t position
        if not self.is_deferred:
            return 0
        show_members(self)
        self.is_deferred = False
        self.members.change_count = 0
        for position in range(self.count):
            self.key_Q[position] = self.key_O[self.members.owner_J[self.job_Q[position]]]

    cdef bint is_cheap_to_repeat(self, int64_t now_ns) except -1:
        """Return whether ``find_first`` would now run a formula on the owners, and so would neither call the function nor raise.

        If so, the caller must rank next, which takes over the keys.
        """
        cdef RankFormulas formulas = <RankFormulas> self.formulas
        if formulas is None or not formulas.is_by_owner or now_ns != self.now_ns or not self.members.count or not formulas.guards.hold():
            return False
        cdef const Formula *formula = formulas.find(seconds_of(now_ns))
        if formula == NULL or not formula.has_score or not formulas.is_by_owner:
            return False
        formulas.run(&formula.score, spare_field(formulas))  # the last ranking stays as it is
        self.prepared_first = first_of_owners(self.members, spare_field(formulas))
        if self.prepared_first.job != NO_HEAD:
            formulas.prepared = formula
        return formulas.prepared != NULL

    cdef Py_ssize_t position_of(self, Py_ssize_t job) noexcept:
        """Return a job's position in the last call, or -1."""
        cdef Py_ssize_t position = count_below(self.job_Q, self.count, job)
        return position if position < self.count and self.job_Q[position] == job else -1


cdef inline double seconds_of(int64_t time_ns) except? -1:
    return time_ns / 1e9 if time_ns < EXACT_INTEGER_LIMIT else <object> time_ns / SECOND


cdef inline int show_members(Ranking self) except -1:
    self.shown = self.members.copy()
    self.job_Q = <const int64_t *> <char *> self.shown


cdef int call_function(Ranking self, function) except -1:
    self.is_deferred = False
    show_members(self)
    jobs_Q = frombuffer(self.shown, INT64)  # an array of immutable bytes is read-only
    try:
        answer = function(self.jobs_of(jobs_Q), seconds_of(self.now_ns))
        if not read_answer(self, answer):
            read_answer(self, self.keys.as_floats(answer, jobs_Q))
    except Exception as error:
        raise_if_interruption(error)
        raise self.keys.failure(error, self.now_ns) from error


# ---- formulas ------------------------------------------------------------------------------------------------------------------------


cdef bint rank_by_formula(Ranking self) except -1:
    """Rank the members, for which the function may have to be recorded. Return False if it must be called instead."""
    cdef Pacing pacing = <Pacing> self.pacing
    if self.formulas is not None and (<RankFormulas> self.formulas).prepared != NULL:
        return take_prepared_keys(self)
    if self.formulas is not None and not (<RankFormulas> self.formulas).guards.hold():
        pacing.note_change()
        self.rank.note_change()
        self.formulas = None
    pacing.use_count += 1 + self.count // JOBS_PER_USE
    if pacing.use_count <= pacing.paused_until or not self.count:
        return False
    if self.formulas is None:
        self.formulas = RankFormulas(self.members, self.keys.source_of)
    cdef RankFormulas formulas = <RankFormulas> self.formulas
    cdef const Formula *formula = formulas.find(seconds_of(self.now_ns))
    self.holdings_read.bits = 0  # a field may have read some
    if formula == NULL and formulas.count == FORMULAS_MAX:
        self.rank.no_formula_reason = f"more than {FORMULAS_MAX} branches"
    elif formula == NULL and self.count > 1:  # an array of one job could not be told from a constant
        return record(self)
    if formula == NULL or not formula.has_score:
        return False
    if read_formula(self, formula):
        self.holdings_read.bits = formulas.holdings_of(formula)
        pacing.formula_count += 1
        return True
    if pacing.note_doubt():
        self.rank.note_many_doubts()
        self.formulas = None
    return False


cdef inline double *spare_field(RankFormulas formulas) except NULL:
    return formulas.packed + len(formulas.fields) * formulas.stride


cdef bint take_prepared_keys(Ranking self) except -1:
    cdef RankFormulas formulas = <RankFormulas> self.formulas
    memcpy(&self.key_O[0], spare_field(formulas), self.key_O.shape[0] * sizeof(double))
    self.holdings_read.bits = formulas.holdings_of(formulas.prepared)
    formulas.prepared = NULL
    self.has_priorities = False
    self.first = self.prepared_first
    self.is_deferred = True
    (<Pacing> self.pacing).formula_count += 1
    return True


cdef bint record(Ranking self) except -1:
    """Add a formula for the present call, and test it with a plain call, whose keys count. Return whether that call was made."""
    cdef RankFormulas formulas = <RankFormulas> self.formulas
    cdef double now = seconds_of(self.now_ns)
    try:
        formulas.add(self.keys.record(frombuffer(self.members.copy(), INT64), now), None)
    except NotImplementedError as error:
        give_up(self, str(error))
        return False
    formulas.holdings_by_formula[formulas.count - 1] = self.holdings_read.bits
    cdef const Formula *formula = formulas.find(now)
    cdef bint has_keys = formula != NULL and formula.has_score and read_formula(self, formula)
    self.holdings_read.bits = 0
    if not has_keys:
        return False
    self.complete()
    expected = all_keys(self)
    call_function(self, self.rank.function)
    if all_keys(self) != expected:
        give_up(self, "its formula gives other keys than a plain call")
    return True


cdef int give_up(Ranking self, str reason) except -1:
    self.rank.give_up(reason)
    self.formulas = None


cdef list all_keys(Ranking self):
    return [(self.key_Q[position], self.priority_Q[position] if self.has_priorities else 0) for position in range(self.count)]


cdef bint read_formula(Ranking self, const Formula *formula) except -1:
    """Like ``read_answer``. Return False if a key is NaN, or if the first of a pair cannot be a priority."""
    cdef RankFormulas formulas = <RankFormulas> self.formulas
    self.has_priorities = formula.has_leading
    if formulas.is_by_owner:
        formulas.run(&formula.score, &self.key_O[0])
        self.first = first_of_owners(self.members, &self.key_O[0])
        self.is_deferred = True
        return self.first.job != NO_HEAD
    show_members(self)
    if formula.has_leading:
        formulas.run(&formula.leading, self.key_Q)
        if not take_keys_as_priorities(self):
            return False
    formulas.run(&formula.score, self.key_Q)
    return find_first_by_priority(self) if formula.has_leading else find_smallest(self)


cdef Ranked first_of_owners(Members members, const double *key_O) noexcept:
    """Return the first member, given each owner's key. Its job is NO_HEAD if the key of any member is NaN."""
    cdef Ranked item
    cdef Ranked first = Ranked(INFINITY, 0, INT32_MAX)
    cdef Py_ssize_t owner
    for owner in range(members.head_O.shape[0]):
        item = Ranked(key_O[owner], 0, members.head_O[owner])
        if item.job != NO_HEAD and not item.key > first.key:  # it is smaller, equal or NaN
            if item.key != item.key:
                return Ranked(0, 0, NO_HEAD)
            if precedes(&item, &first):
                first = item
    return first


# ---- answers -------------------------------------------------------------------------------------------------------------------------


cdef bint read_answer(Ranking self, answer) except -1:
    """Copy the keys of a usual answer, and find the first job. Return False for any other answer."""
    self.has_priorities = type(answer) is tuple and len(<tuple> answer) == 2
    if not self.has_priorities:
        return copy_numbers(answer, self.key_Q, self.count) and find_smallest(self)
    leading, trailing = <tuple> answer
    if not (copy_numbers(leading, self.key_Q, self.count) and take_keys_as_priorities(self)):
        return False
    return copy_numbers(trailing, self.key_Q, self.count) and find_first_by_priority(self)


cdef bint take_keys_as_priorities(Ranking self) noexcept:
    """Fill ``priority_Q`` from ``key_Q``. Return False unless all keys are whole numbers that fit."""
    cdef const double *key_Q = self.key_Q
    cdef int32_t *priority_Q = self.priority_Q
    cdef Py_ssize_t position
    cdef double key
    for position in range(self.count):
        key = key_Q[position]
        if not fabs(key) < INT32_MAX or key != <int32_t> key:
            return False
        priority_Q[position] = -<int32_t> key
    return True


cdef bint find_smallest(Ranking self) noexcept:
    """Set ``first`` to the job with the smallest key. Return False if a key is NaN."""
    cdef const double *key_Q = self.key_Q
    cdef Py_ssize_t position
    cdef Py_ssize_t first = 0
    cdef double smallest = INFINITY
    for position in range(self.count):
        if not key_Q[position] >= smallest:  # it is smaller, or NaN
            smallest = key_Q[position]
            first = position
            if smallest != smallest:
                return False
    return set_first(self, first)


cdef bint find_first_by_priority(Ranking self) noexcept:
    """As ``find_smallest``, among the jobs of the highest priority."""
    cdef const double *key_Q = self.key_Q
    cdef const int32_t *priority_Q = self.priority_Q
    cdef Py_ssize_t position
    cdef int32_t highest = INT32_MIN
    cdef double key, smallest = INFINITY
    cdef Py_ssize_t first = 0
    for position in range(self.count):
        key = key_Q[position]
        if key != key:
            return False
        # The operators ``|`` and ``&`` leave a single branch, which is rarely taken.
        if (priority_Q[position] > highest) | ((priority_Q[position] == highest) & (key < smallest)):
            highest = priority_Q[position]
            smallest = key
            first = position
    return set_first(self, first)


cdef inline bint set_first(Ranking self, Py_ssize_t position) noexcept:
    if self.count:
        self.first = ranked_at(self, position)
    return True


cdef bint copy_numbers(values, double *target, Py_ssize_t count) except -1:
    """Copy a contiguous array, or a list, of ``count`` numbers that a double holds exactly. Return False for anything else."""
    if type(values) is list:
        values = asarray(values)
    if type(values) is not ndarray:
        return False
    dtype = values.dtype
    if dtype is not FLOAT64 and dtype.kind not in "fib":  # an array of dates has no buffer
        return False
    cdef Py_buffer view
    PyObject_GetBuffer(values, &view, PyBUF_RECORDS_RO)
    cdef bint is_plain = view.ndim == 1 and view.shape[0] == count and (count < 2 or view.strides[0] == view.itemsize)
    cdef bint is_native = not view.format[1]  # another byte order or alignment has a prefix
    cdef bint is_copied = is_plain and is_native and copy_items(&view, target, count)
    PyBuffer_Release(&view)
    return is_copied


cdef bint copy_items(const Py_buffer *view, double *target, Py_ssize_t count) noexcept:
    cdef char code = view.format[0]
    cdef const void *items = view.buf
    cdef Py_ssize_t position
    if code == b"d":
        memcpy(target, items, count * sizeof(double))
    elif code == b"f":
        for position in range(count):
            target[position] = (<const float *> items)[position]
    elif code == b"?":
        for position in range(count):
            target[position] = (<const uint8_t *> items)[position] != 0
    elif (code == b"l" or code == b"q") and view.itemsize == sizeof(int64_t):
        for position in range(count):
            target[position] = (<const int64_t *> items)[position]
            if fabs(target[position]) >= EXACT_INTEGER_LIMIT:
                return False
    else:
        return False
    return True
