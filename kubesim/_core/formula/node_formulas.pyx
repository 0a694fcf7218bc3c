"""``NodeFormulas``: run the formulas of a score on the Pod and the rows (nodes) of a host."""

cimport cython
from libc.string cimport strcmp

from kubesim._core.formula.programs cimport fill
from kubesim._core.formula.structs cimport STEP
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.score_inputs cimport ScoreColumn, take_row

cdef tuple AMOUNTS = ("free", "used", "allocatable")


@cython.final
cdef class NodeFormulas(Formulas):
    """The formulas of one score in one host."""

    def __init__(self, ScoreInputs inputs not None):
        Formulas.__init__(self, strcmp(inputs.kernels.name, b"portable") == 0)
        self.inputs = inputs

    cdef int add(self, recording, range_of) except -1:
        cdef ScoreColumn column
        Formulas.add(self, recording, range_of)
        self.field_columns = [self.inputs.column(field[1]) if field and field[0] in AMOUNTS else None for field in self.fields]
        self.request_columns = [self.inputs.column(resource) for resource in self.requests]
        self.request_count = 0
        for column in self.request_columns:
            self.host_requests[self.request_count] = Request(column.index, column.unit)
            self.request_count += 1

    cdef Py_ssize_t number_of(self, tuple field) except -1:
        if field[0] == "gpu_free" and not self.gpu_width:  # they are read together
            self.gpu_width = self.inputs.gpu_width()
            self.free_G = <double *> allocate(self.memory, self.gpu_width * sizeof(double))
            self.fields += [("gpu_free", device) for device in range(self.gpu_width)]
        return Formulas.number_of(self, field)

    cdef const Formula *for_present_pod(self, const uint64_t *rows_B, Py_ssize_t count) except? NULL:
        """Return the first formula whose conditions hold for the host's present Pod and its ``count`` feasible rows; or NULL."""
        cdef Py_ssize_t number
        for number in range(self.request_count):
            fill(self.request_items + number * STEP, self.inputs.request(<ScoreColumn> self.request_columns[number]))
        if self.compares:
            pack_fields(self, rows_B, count)
        return self.first_passed()

    cdef const Formula *for_requests(self, const double *request_C) noexcept nogil:
        """Like ``for_present_pod``, for the requests of a Pod of the array loop. No formula may compare rows."""
        cdef Py_ssize_t number
        cdef Request request
        for number in range(self.request_count):
            request = self.host_requests[number]
            fill(self.request_items + number * STEP, 0 if request.index < 0 else request_C[request.index] / request.unit)
        return self.first_passed()

    cdef object scores(self, const Formula *formula, const uint64_t *rows_B, Py_ssize_t count):
        """Return the scores of some rows as a new array, right after the formula was found. One that compares must get the same rows."""
        cdef double *items
        if not formula.compares:
            pack_fields(self, rows_B, count)
        scores_K = self.inputs.arrays.empty(count, &items)
        self.run(&formula.score, items)
        return scores_K


cdef int pack_fields(NodeFormulas formulas, const uint64_t *rows_B, Py_ssize_t count) except -1:
    """Copy the fields of some rows to ``packed``."""
    cdef ScoreInputs inputs = formulas.inputs
    cdef ScoreColumn column
    cdef const double *values_N
    cdef double *packed
    cdef Py_ssize_t number
    formulas.reserve(count)
    for number in range(len(formulas.fields)):
        field = formulas.fields[number]
        column = <ScoreColumn> formulas.field_columns[number]
        packed = formulas.packed + number * formulas.stride
        if column is not None:
            kind = (<tuple> field)[0]
            values_N = column.free_N if kind == "free" else column.used_N if kind == "used" else column.allocatable_N
            inputs.kernels.gather(packed, count, values_N, rows_B, inputs.block_count)
        elif field == ("gpu_free", 0):
            pack_gpus(formulas, rows_B, packed)


cdef int pack_gpus(NodeFormulas formulas, const uint64_t *rows_B, double *packed) except -1:
    cdef Py_ssize_t block, device
    cdef uint64_t rows
    for block in range(formulas.inputs.block_count):
        rows = rows_B[block]
        while rows:
            formulas.inputs.read_gpus(take_row(&rows, block), formulas.free_G, formulas.gpu_width)
            for device in range(formulas.gpu_width):
                packed[device * formulas.stride] = formulas.free_G[device]
            packed += 1
