# cython: nonecheck=False
# The checked build turns ``nonecheck`` on, with which Cython refuses ``self.count += 1`` without the GIL.
"""Keep a ``BoxTree`` of the array loop's rows, and search it for a Pod's best ones. This replaces the filter of resources too.

The tree's fields are those of the formulas, and then the free amount of each further resource that Pods request. The limit of Pods on a
node is rarely reached, so it is a set of rows, and no field.
"""

cimport cython
from libc.stddef cimport ptrdiff_t
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.formula.box_tree cimport BoxTree
from kubesim._core.formula.node_formulas cimport NodeFormulas
from kubesim._core.formula.programs cimport Formula
from kubesim._core.formula.structs cimport SLOTS, Filter, Tie
from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.scheduler.kernels cimport copy_rows, flip_row, has_row, set_bytes, subtract
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.score_inputs cimport ScoreColumn, ScoreInputs

import numpy as np

cdef enum:
    FEW_SIZES_MAX = 32  # so few allocatable amounts are worth their own leaves, in which upper bounds are tight
    SIZE_WEIGHT = 16
    UNSCORED_WEIGHT_DIVISOR = 4

cdef int64_t SCATTERING_PRIME = 2654435761
cdef dict USED_SIGNS = {"free": -1, "used": 1, "allocatable": 0}


@cython.final
cdef class RunAmounts:
    """The requests and the nodes' sizes in a ``WholeRun`` of the array loop."""

    def __init__(self, run, ScoreInputs inputs not None):
        self.run = run
        self.inputs = inputs
        self.ranges = {}

    def column(self, str resource):
        """Return where the loop has a resource. Unlike a read by the function, this makes no copy of it."""
        cdef ScoreColumn column = ScoreColumn()
        column.resource = resource
        (<ScoreInputs> self.inputs).find(column)
        return column

    def range_of(self, str kind, str resource):
        """Return the least and the most "request" or "allocatable" of a resource, in the function's units."""
        cdef ScoreColumn column
        if (kind, resource) not in self.ranges:
            column = self.column(resource)
            if kind == "allocatable":
                amounts = np.asarray(column.host_allocatable_N)
            elif 0 <= column.index < len(self.run.resources):
                amounts = self.run.requests_PR[:, column.index]
            else:
                amounts = np.array([int(column.index >= 0)])  # each Pod counts as 1, and requests no other resource
            self.ranges[kind, resource] = (int(amounts.min()) / column.unit, int(amounts.max()) / column.unit)
        return self.ranges[kind, resource]


@cython.final
cdef class TreeSearch:
    """The search for the present fields of some formulas."""

    def __init__(self, NodeFormulas formulas not None, RunAmounts amounts not None):
        cdef Py_ssize_t block_count = formulas.inputs.block_count
        self.memory = [amounts.run.used_NC]
        self.loops = formulas.loops
        self.row_count = formulas.inputs.row_count
        self.width = len(amounts.run.resources) + 1
        self.used_NC = <const int64_t *> memory_of(amounts.run.used_NC, self.row_count * self.width * sizeof(int64_t))
        self.full_B = <uint64_t *> allocate(self.memory, 2 * set_bytes(block_count))
        self.open_B = self.full_B + block_count
        fields = list(formulas.fields)
        add_filters(self, fields, amounts)
        add_sources(self, fields, amounts)
        weights = [weight_of(amounts, kind, resource) for kind, resource in fields]
        scored_count = len(formulas.fields)
        for field in range(scored_count, len(fields)):
            weights[field] /= UNSCORED_WEIGHT_DIVISOR
        self.boxes = BoxTree(weights, scored_count, self.row_count)
        self.boxes.loops = self.loops
        self.search.ties = <Tie *> allocate(self.memory, self.boxes.capacity * sizeof(Tie))
        self.search.upper_bounds = <double *> allocate(self.memory, self.boxes.capacity * sizeof(double))
        self.search.tops = <double *> allocate(self.memory, (self.boxes.capacity // SLOTS + 1) * sizeof(double))

    cdef int move(self, Py_ssize_t row) except -1 nogil:
        """Note that a row's usage has changed."""
        if self.is_built:
            read_row(self, row)
            self.is_built = self.boxes.move(row, self.point_F)
            self.move_count += 1

    cdef bint prepare(self) except -1 nogil:
        """Build the tree if it lacks rows, or has many half-empty leaves. Return whether it can be searched."""
        if not self.is_built or (self.boxes.tree.leaf_count > self.leaves_max and self.move_count > self.row_count):
            self.is_built = build(self)
        return self.is_built

    cdef Py_ssize_t find(
        self, const Formula *formula, const double *request_C, const uint64_t *allowed_B, uint64_t *best_B, Py_ssize_t *row
    ) noexcept nogil:
        """As ``Scorer.search``, after ``prepare``. Return HAS_NAN if that is the score of a feasible row."""
        cdef Py_ssize_t number
        cdef const Source *source
        for number in range(self.search.filter_count):
            source = &self.source_F[self.search.filters[number].field]
            self.search.filters[number].request = request_C[source.column] / source.unit
        self.search.score = &formula.score
        self.search.upper_bound = &formula.upper_bound
        self.search.allowed_B = allowed_B
        if self.full_count:
            self.search.allowed_B = copy_rows(self.open_B, allowed_B, self.boxes.tree.block_count)
            subtract(self.open_B, self.full_B, self.boxes.tree.block_count)
        return self.loops.search(&self.boxes.tree, &self.search, best_B, <ptrdiff_t *> row)


cdef int add_filters(TreeSearch tree, list fields, RunAmounts amounts) except -1:
    """Filter by the first resource, and by each other that some Pod requests. Append the fields that this needs."""
    cdef Search *search = &tree.search
    field_by_column = {
        (<ScoreColumn> amounts.column(resource)).index: field for field, (kind, resource) in enumerate(fields) if kind == "free"
    }
    search.filters = <Filter *> allocate(tree.memory, tree.width * sizeof(Filter))
    for column, resource in enumerate(amounts.run.resources):
        if column and not amounts.range_of("request", resource)[1]:
            continue
        if column not in field_by_column:
            field_by_column[column] = len(fields)
            fields.append(("free", resource))
        search.filters[search.filter_count].field = field_by_column[column]
        search.filter_count += 1


cdef int add_sources(TreeSearch tree, list fields, RunAmounts amounts) except -1:
    """Prepare ``read_row``: set how each field is computed from a row's usage."""
    cdef ScoreColumn column
    cdef Py_ssize_t field
    tree.source_F = <Source *> allocate(tree.memory, len(fields) * sizeof(Source))
    tree.point_F = <double *> allocate(tree.memory, len(fields) * sizeof(double))
    empty_NF = np.zeros((tree.row_count, len(fields) + 1), np.int64)
    for field, (kind, resource) in enumerate(fields):
        column = amounts.column(resource)
        is_requested = column.index >= 0
        tree.source_F[field] = Source(max(column.index, 0), USED_SIGNS[kind] * is_requested, column.unit)
        if kind != "used":
            empty_NF[:, field] = column.host_allocatable_N
    empty_NF[:, len(fields)] = (<ScoreColumn> amounts.column("pods")).host_allocatable_N
    tree.memory.append(empty_NF)
    tree.empty_NF = <const int64_t *> memory_of(empty_NF, empty_NF.nbytes)


cdef double weight_of(RunAmounts amounts, str kind, str resource) except -1:
    """Return the factor that makes the widths of all fields comparable."""
    cdef ScoreColumn column = amounts.column(resource)
    cdef double weight = 1 / (amounts.range_of("allocatable", resource)[1] or 1)
    if kind != "allocatable":
        return weight
    sizes = np.sort(column.host_allocatable_N)
    size_count = 1 + np.count_nonzero(np.diff(sizes))
    return weight * SIZE_WEIGHT if size_count <= FEW_SIZES_MAX else weight


cdef inline void read_row(TreeSearch tree, Py_ssize_t row) noexcept nogil:
    """Write a row's point to ``point_F``, and note whether it is full. A field has the bits that the function would read."""
    cdef const int64_t *used_C = tree.used_NC + row * tree.width
    cdef Py_ssize_t field_count = tree.boxes.tree.field_count
    cdef const int64_t *empty_F = tree.empty_NF + row * (field_count + 1)
    cdef const Source *source
    cdef double amount
    cdef Py_ssize_t field
    for field in range(field_count):
        source = &tree.source_F[field]
        amount = empty_F[field] + source.used_sign * used_C[source.column]
        tree.point_F[field] = amount if source.unit == 1 else amount / source.unit
    cdef bint is_full = used_C[tree.width - 1] >= empty_F[field_count]
    if is_full != has_row(tree.full_B, row):
        flip_row(tree.full_B, row)
        tree.full_count += 1 if is_full else -1


cdef bint build(TreeSearch tree) except -1 nogil:
    """Clear the tree and add all rows, in a scattered order so that early cuts are good ones. Return whether they have found room."""
    cdef Py_ssize_t _
    cdef Py_ssize_t row = 0
    cdef Py_ssize_t step = SCATTERING_PRIME % tree.row_count
    tree.boxes.clear()
    for _ in range(tree.row_count):
        row += step
        if row >= tree.row_count:
            row -= tree.row_count
        read_row(tree, row)
        if not tree.boxes.add(row, tree.point_F):
            return False
    tree.move_count = 0
    tree.leaves_max = tree.boxes.tree.leaf_count * 3 // 2 + 2
    return True
