"""Run a user's score function on the scheduler's node table, as the last step of a ``Scan``.

The function replaces all other scores, so the feasible rows (nodes) tie in the scan. The step leaves only the best of them feasible, and
the scan draws among those. A set of rows has the suffix ``_B``, and a word for each block of 64 rows.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.scheduler.gpus cimport WHOLE_GPU, GpuColumns
from kubesim._core.scheduler.kernels cimport Kernels, add_row, clear_rows, copy_rows, first_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.placement cimport RING_SIZE, Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reading cimport DEVICES
from kubesim._core.scheduler.resources cimport ResourceScores
from kubesim._core.scheduler.scan cimport Scan, Step
from kubesim._core.scheduler.score_cache cimport CachingScorer
from kubesim._core.scheduler.score_inputs cimport Amount, ScoreColumn, ScoreInputs

cdef enum:  # the values of ``ScoreColumn.index`` that are no column of the table
    ABSENT = -1  # no node has the resource, and no Pod requests it
    PODS = -2
    GPUS = -3    # whole GPUs and shares together


@cython.final
cdef class TableInputs(ScoreInputs):
    """Reads the node table, for as long as that keeps its numbers of rows and of resources."""

    cdef Rows rows
    cdef GpuColumns gpus
    cdef object devices           # the table's counts of the devices of DeviceClasses, or None
    cdef Py_ssize_t column_count  # that of the table
    cdef int64_t position         # the changes of ``rows`` that are in ``changed_B``, or were copied
    cdef bint has_synced_gpus     # since the last change
    cdef PodInfo pod

    def __init__(self, table, check_resource):
        ScoreInputs.__init__(self, table, table.capacity, check_resource)
        self.rows = table.rows
        self.gpus = table.gpus
        self.devices = table.devices
        self.column_count = self.rows.column_count
        self.position = self.rows.position

    cdef inline bint has_layout_of_table(self) noexcept:
        return self.row_count == self.rows.count_N.shape[0] and self.column_count == self.rows.column_count

    cdef void read_changes(self) noexcept:
        cdef int64_t change
        cdef Py_ssize_t row
        if self.rows.position - self.position > RING_SIZE:  # the ring has lost some
            for row in range(self.row_count):
                add_row(self.changed_B, row)
        else:
            for change in range(self.position, self.rows.position):
                add_row(self.changed_B, self.rows.ring[change % RING_SIZE])
        self.position = self.rows.position
        self.has_synced_gpus = False

    cdef int find(self, ScoreColumn column) except -1:
        column.unit = 1
        if column.resource == "pods":
            column.index = PODS
        elif column.resource == "gpu":
            column.index = GPUS
            column.unit = WHOLE_GPU
            self.gpus.find_column()
        else:
            column.index = self.table.columns.find(column.resource)

    cdef double request(self, ScoreColumn column) except? -1:
        if column.index == PODS:
            return 1
        cdef double claimed = 0
        if self.devices is not None and self.pod.facts.features & DEVICES:
            claimed = self.devices.claimed_count(self.pod, self.full_name(column))
        if column.index == GPUS:
            return claimed + self.gpus.need(self.pod) / column.unit
        return claimed if column.index == ABSENT else claimed + (<Demand> self.pod.facts.demand).amount_of(column.index)

    cdef inline str full_name(self, ScoreColumn column):
        return self.gpus.resource if column.index == GPUS else column.resource

    cdef int read_amount(self, ScoreColumn column, Py_ssize_t row, Amount *amount) except -1:
        cdef Rows rows = self.rows
        amount[0] = Amount(0, 0)
        if column.index >= 0:
            amount[0] = Amount(rows.allocatable_NR[row, column.index], rows.used_NR[row, column.index])
        elif column.index == PODS:
            amount[0] = Amount(rows.count_max_N[row], rows.count_N[row])
        elif column.index == GPUS and self.gpus.column >= 0 and rows.count_N[row] + rows.alive_N[row]:
            amount.allocatable = WHOLE_GPU * rows.allocatable_NR[row, self.gpus.column]
            # A share is a label, which no column of the table counts.
            for pod in (<dict> self.gpus.pods[row]).values():
                amount.used += self.gpus.need(<PodInfo> pod)
        if self.devices is not None and not amount.allocatable:
            total, allocated = self.devices.counts_at(self.full_name(column), row)
            if total:
                amount[0] = Amount(<int64_t> column.unit * total, <int64_t> column.unit * allocated)

    cdef int read_gpus(self, Py_ssize_t row, double *free_G, Py_ssize_t count) except -1:
        cdef Py_ssize_t device
        if not self.has_synced_gpus:
            self.gpus.sync()
            self.has_synced_gpus = True
        for device in range(count):
            free_G[device] = self.gpus.free_NG[row, device] if device < self.gpus.free_NG.shape[1] else 0
        if self.devices is not None and (self.gpus.column < 0 or not self.rows.allocatable_NR[row, self.gpus.column]):
            total, allocated = self.devices.counts_at(self.gpus.resource, row)
            for device in range(allocated, min(total, count)):  # the allocated ones come first, as those of a device plugin mostly do
                free_G[device] = WHOLE_GPU


@cython.final
cdef class ScoreStep(Step):
    """The ``ScoreFunction`` of one profile. ``user_code.skips`` says whether a dry run leaves it out."""

    cdef readonly object score
    cdef public object on_scores  # None, or a function that gets the rows of each choice, and their scores
    cdef object table, user_code
    cdef const Kernels *kernels
    cdef CachingScorer scorer  # None until the first Pod
    cdef TableInputs inputs   # those of ``scorer``
    cdef PodInfo pod          # the Pod of the next ``apply``
    cdef int64_t earlier_scored_count  # of the scorers that a growing table has replaced
    cdef uint64_t *rows_B     # these two are as long as the sets of ``scorer``, which may be longer than those of a scan
    cdef uint64_t *best_B

    def __init__(self, score, table, user_code):
        self.table = table
        self.user_code = user_code
        self.use(score)

    def use(self, score):
        """Begin again with another ``ScoreFunction``."""
        self.score = score
        self.scorer = None
        self.inputs = None
        self.pod = None
        self.earlier_scored_count = 0

    def use_kernels_of(self, ResourceScores resources not None):
        """Run on the instruction set of the profile's scans. Call this before the first Pod."""
        self.kernels = resources.kernels

    @property
    def scored_count(self):
        """The nodes of all calls together."""
        return self.earlier_scored_count + (0 if self.scorer is None else self.scorer.scored_count)

    def steps_for(self, PodInfo pod not None):
        """Return the steps that score a Pod in the next scan."""
        if self.user_code.skips.stateful_scores:
            return ()
        self.pod = pod
        return (self,)

    cdef int apply(self, Scan scan) except -1:
        begin(self, self.pod)
        clear_rows(self.rows_B, self.inputs.block_count)
        copy_rows(self.rows_B, scan.feasible, scan.block_count)
        self.scorer.reports_scores = self.on_scores is not None
        self.scorer.choose(self.rows_B, self.best_B)
        copy_rows(scan.feasible, self.best_B, scan.block_count)
        if self.on_scores is not None:
            report_scores(self)

    def first_best(self, PodInfo pod not None, rows):
        """Return the first of some feasible rows that has their highest score. Right after a scan for this Pod, its scores count."""
        if self.user_code.skips.stateful_scores:
            return int(rows[0])
        cdef bint follows_scan = self.scorer is not None and self.inputs.pod is pod
        if not (follows_scan and self.inputs.position == self.inputs.rows.position):
            begin(self, pod)
        set_rows(self, rows)
        self.scorer.choose_again(self.rows_B, self.best_B)
        return first_row(self.best_B, self.inputs.block_count)

    def scores(self, PodInfo pod not None, rows):
        """Return the scores of some rows, in ascending order of the rows, from a plain call."""
        begin(self, pod)
        set_rows(self, rows)
        return self.scorer.call(self.rows_B, len(rows))


cdef int begin(ScoreStep step, PodInfo pod) except -1:
    """Turn to a Pod, and bring the scorer up to date."""
    if pod.facts.demand is None:
        step.table.demand(pod.facts)  # computes and stores ``pod.facts.demand``, which may give the table a further resource
    if step.scorer is not None:
        step.scorer.check_idle()
    if step.scorer is None or not step.inputs.has_layout_of_table():
        replace_scorer(step)
    step.inputs.pod = pod
    step.inputs.devices = step.table.devices
    step.inputs.read_changes()
    step.scorer.begin()


cdef int report_scores(ScoreStep step) except -1:
    """Pass the scores of the choice that was just made to ``on_scores``."""
    cdef list rows = step.scorer.rows_of(step.rows_B)
    scores_K = step.scorer.last_scores
    if scores_K is None and len(rows) > 1:  # a cache or a formula has chosen
        scores_K = step.scorer.assumed_K
    step.on_scores(rows, scores_K)


cdef int replace_scorer(ScoreStep step) except -1:
    if step.kernels == NULL:
        raise RuntimeError("the step has no kernels")
    step.earlier_scored_count = step.scored_count
    step.inputs = TableInputs(step.table, step.score.resource_check(step.table))
    step.inputs.kernels = step.kernels
    step.scorer = step.score.new_scorer(step.inputs)
    step.rows_B = <uint64_t *> allocate(step.scorer.memory, 2 * set_bytes(step.inputs.block_count))
    step.best_B = step.rows_B + step.inputs.block_count


cdef int set_rows(ScoreStep step, rows) except -1:
    cdef Py_ssize_t row
    clear_rows(step.rows_B, step.inputs.block_count)
    for row in rows.tolist():
        if not 0 <= row < step.inputs.row_count:
            raise IndexError(f"row {row} of {step.inputs.row_count}")
        add_row(step.rows_B, row)
