# Place the Pods of a unit one after the other, so that each sees the earlier ones on their nodes. The placement is then bound or undone.
#
# A *shape* is a Pod's requests, priority and allowed rows. Each placed Pod's requests are subtracted from the free capacity of its row.
#
# The scheduler places gangs this way. A batch queue, which decides when each job starts, asks for a *trial*: a dry run that uses up no
# random numbers. It may pass ``limits``, an int64 array with the most Pods of the unit that each row may take. For example, with the limits
# [0, 2, 1], a gang of three must put two Pods on row 1 and one on row 2, however well row 0 scores. If it matters which Pod goes where, the
# limits are instead a list with the row of each Pod.
#
# A Pod is an index into the trace, and a unit has the ``size`` Pods from ``first_pod`` on. An array in ``_N`` has an entry per row, and one
# in ``_P`` per Pod. A set of rows (suffix ``_B``) has a bit per row, in one word for each *block* of 64 rows.
#
# The reference implementation, which must choose the same rows, is scheduler/loop/dry_run.py.
# A unit is a gang, or one Pod of any other job. A row is a node's index.


cdef struct ChoiceState:  # what a choice of a row advances
    Py_ssize_t next_start  # where the next sample for ``percentageOfNodesToScore`` begins
    uint64_t stream[4]     # the random numbers that break ties


cdef inline int save_choices(Chooser chooser, ChoiceState *saved) except -1 nogil:
    chooser.prepare()  # creates the stream if this is its first use. It stays None if ties always go to the first row
    saved.next_start = chooser.next_start
    if chooser.stream is not None:
        memcpy(saved.stream, chooser.stream.state, sizeof(saved.stream))


cdef inline void restore_choices(Chooser chooser, const ChoiceState *saved) noexcept nogil:
    chooser.next_start = saved.next_start
    if chooser.stream is not None:
        memcpy(chooser.stream.state, saved.stream, sizeof(saved.stream))


@cython.final
cdef class Placer:
    """Holds one unfinished placement.

    After ``place`` or ``place_on_trial``, even one that has failed, the placed Pods still take their room. The caller must then call
    ``undo``, or call ``next_placement`` for each Pod and bind it.
    """

    cdef TraceView view   # reads the jobs and the Pods of the trace
    cdef Nodes nodes      # the room on each row
    cdef Chooser chooser  # filters and scores the rows for one Pod (choice.pxi)
    cdef Fifo placed      # a queue with the row (``Placement``) of each Pod placed so far. These Pods take room on their rows
    cdef const int64_t *limit_N  # the limits of this trial
    cdef int64_t *taken_N        # how many Pods this trial has put on each row; NULL until a trial has limits
    cdef uint64_t *open_B        # the rows that may take one more
    cdef uint64_t *allowed_B     # those of them on which the present Pod fits
    cdef Domains domains         # None unless some job has a topology. segments.pxi uses this and the next two
    cdef uint64_t *fitting_B     # the rows on which the job's first Pod has fitted
    cdef uint64_t *domain_B      # those of them that are in the domain of the present segment

    def __cinit__(self, Chooser chooser, TraceView view):
        self.view = view
        self.nodes = chooser.nodes
        self.chooser = chooser

    def __dealloc__(self):
        PyMem_RawFree(self.placed.buffer)

    cdef bint place(self, Shape *shape, Py_ssize_t first_pod, Py_ssize_t size, bint has_limits) except -1 nogil:
        """Put each Pod on its best row, and return whether all have one. ``shape`` ends as that of the last Pod that was tried.

        The caller fills ``shape`` for any Pod of the unit, since they differ only in their requests. With ``has_limits``, call
        ``read_limits`` first.
        """
        require(not self.placed.count, "a placement begins before the last one was bound or undone")
        cdef Py_ssize_t pod, row
        if self.has_topology(first_pod):
            return place_segments(self, shape, first_pod, size, has_limits)
        for pod in range(first_pod, first_pod + size):
            self.view.read_requests(shape, pod)
            row = self.choose_within_limits(shape, NULL) if has_limits else self.chooser.choose(shape)
            if row == NO_ROW:
                return False
            self.add(row, shape)
        return True

    cdef inline int add(self, Py_ssize_t row, const Shape *shape) except -1 nogil:
        append[Placement](&self.placed, Placement(row, self.nodes.occupy(row, shape)))

    cdef inline Placement next_placement(self) noexcept nogil:
        """Remove the first Pod from the placement, and return its row and GPUs. It keeps its room there."""
        cdef Placement placement
        take(&self.placed, &placement)
        return placement

    cdef void undo(self, Shape *shape, Py_ssize_t first_pod) noexcept nogil:
        """Take the placed Pods off their rows. This overwrites the requests of ``shape``."""
        cdef Py_ssize_t pod
        cdef Placement placement
        for pod in range(first_pod, first_pod + self.placed.count):
            self.view.read_requests(shape, pod)
            placement = self.next_placement()
            self.nodes.vacate(placement.row, shape, placement.devices)

    # ---- for a batch queue -------------------------------------------------------------------------------------------------------

    cdef int use_domains(self, Domains domains) except -1:
        self.domains = domains
        self.fitting_B = <uint64_t *> self.chooser.memory.zeroed(2 * set_bytes(self.nodes.block_count))
        self.domain_B = self.fitting_B + self.nodes.block_count

    cdef inline bint has_topology(self, Py_ssize_t pod) noexcept nogil:
        return self.domains is not None and topology_of(self.domains, self.view.job_of(pod)).domain_N != NULL

    cdef bint place_on_trial(self, Shape *shape, Py_ssize_t first_pod, Py_ssize_t size, limits) except -1:
        """As ``place``, but within ``limits`` unless they are None. A trial that is undone affects no later choice."""
        cdef ChoiceState saved
        cdef Py_ssize_t member
        if isinstance(limits, list):
            return self.place_on_rows(shape, first_pod, limits)
        if limits is not None:
            self.read_limits(limits)
        save_choices(self.chooser, &saved)
        cdef bint fits = self.place(shape, first_pod, size, limits is not None)
        restore_choices(self.chooser, &saved)
        if limits is not None:
            for member in range(self.placed.count):
                self.taken_N[(<Placement *> self.placed.first)[member].row] = 0
        return fits

    cdef bint place_on_rows(self, Shape *shape, Py_ssize_t first_pod, list rows) except -1:
        """As ``place``, but with a given row for each Pod."""
        cdef Py_ssize_t pod, row
        for pod, row in enumerate(rows, first_pod):
            self.view.read_requests(shape, pod)
            if not self.nodes.fits(row, shape):
                return False
            self.add(row, shape)
        return True

    cdef bint fits_on_trial(self, Py_ssize_t first_pod, limits) except -1:
        """Return whether the scheduler would find a row for each Pod of a unit. Nothing changes."""
        cdef Shape shape
        self.view.read_shape(&shape, first_pod)
        cdef bint fits = self.place_on_trial(&shape, first_pod, self.view.unit_size(self.view.job_of(first_pod)), limits)
        self.undo(&shape, first_pod)
        return fits

    cdef int read_limits(self, limits) except -1:
        """Begin a trial within ``limits``, which the caller keeps alive."""
        cdef Py_ssize_t block, first_row
        cdef Py_ssize_t row_count = self.nodes.plan.row_count
        if self.taken_N == NULL:
            self.open_B = <uint64_t *> self.chooser.memory.zeroed(2 * set_bytes(self.nodes.block_count))
            self.allowed_B = self.open_B + self.nodes.block_count
            self.taken_N = <int64_t *> self.chooser.memory.zeroed(row_count * sizeof(int64_t))
        self.limit_N = <const int64_t *> memory_of(limits, row_count * sizeof(int64_t))
        for block in range(self.nodes.block_count):
            first_row = block * BLOCK_ROWS
            self.open_B[block] = positive_rows(self.limit_N + first_row, min(row_count - first_row, <Py_ssize_t> BLOCK_ROWS))

    cdef Py_ssize_t choose_within_limits(self, const Shape *shape, const uint64_t *domain_B) except -2 nogil:
        """Return a row for a Pod, or NO_ROW, and count the Pod against the row's limit. Unless NULL, ``domain_B`` acts as a filter."""
        cdef Py_ssize_t row
        if self.nodes.kernels.count_rows(self.open_B, self.nodes.block_count) == 1:  # as after a suspension; this needs no scores
            row = self.nodes.kernels.nth_row(self.open_B, 0)
            if not self.nodes.fits(row, shape):
                return NO_ROW
        else:
            row = self.best_open_row(shape, domain_B)
            if row == NO_ROW:
                return NO_ROW
        self.taken_N[row] += 1
        if self.taken_N[row] == self.limit_N[row]:
            remove_row(self.open_B, row)
        return row

    cdef Py_ssize_t best_open_row(self, const Shape *shape, const uint64_t *domain_B) except -2 nogil:
        """Return the scheduler's row for a Pod if the limits allow it, and otherwise the first of the best rows that they do allow."""
        cdef Py_ssize_t block, row
        if domain_B == NULL:
            self.chooser.filter(shape, is_scored=True)  # sets ``rows_B`` to the rows that fit, and scores them
        else:
            self.chooser.filter_among(shape, domain_B)
        for block in range(self.nodes.block_count):
            self.allowed_B[block] = self.chooser.rows_B[block] & self.open_B[block]
        cdef Py_ssize_t allowed_count = self.nodes.kernels.count_rows(self.allowed_B, self.nodes.block_count)
        if not allowed_count:
            return NO_ROW
        if allowed_count > 1:  # a single row leaves no choice, so no random number is drawn, as in the reference
            row = self.chooser.select(shape)
            if has_row(self.allowed_B, row):
                return row
        memcpy(self.chooser.rows_B, self.allowed_B, set_bytes(self.nodes.block_count))
        return self.chooser.best_row(draws=False)


cdef inline uint64_t positive_rows(const int64_t *values, Py_ssize_t count) noexcept nogil:
    """Return the set of those of a block's first ``count`` rows whose value is above 0."""
    cdef Py_ssize_t row
    cdef int64_t any_bits = 0
    cdef uint64_t rows = 0
    for row in range(count):  # this loop is vectorized, and most blocks need no other
        any_bits |= values[row]
    if any_bits:
        for row in range(count):
            rows |= <uint64_t> (values[row] > 0) << row
    return rows
