"""Assemble recordings into *programs* for program_loops.h, and find the one that serves a Pod.

Each term of a formula gets a *register*, and each operation an instruction. A formula has three programs. The first computes the
*scalars*, the terms that depend only on the Pod, and says whether the Pod passes the guard. The score and the ceiling then read those
registers, and the fields of up to 64 rows or boxes.
"""

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport uint64_t
from libc.string cimport memcpy, strcmp

from kubesim._core.formula.structs cimport FLOOR_DIVIDE, NUMPY_LOOP, SLOTS, STEP, Instruction, Loops, NumpyLoop, Operand, Program
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.score_inputs cimport ScoreColumn, ScoreInputs, take_row

import numpy as np

cdef extern from "formula_builds.h":
    const Loops *choose_loops(bint is_portable)

cdef enum:
    REGISTER_GAP = 8  # some of numpy's loops take adjacent arrays for overlapping ones, and then round differently

cdef struct UfuncHead:  # follows the head of the object, as in numpy's headers
    int input_count, output_count, argument_count, identity
    NumpyLoop *loops
    void **loop_data

cdef double OWN_COST = 0.1  # estimated nanoseconds of an operation on one row
cdef double NUMPY_COST = 3
cdef list OPERATIONS = (  # in the order of their codes
    "add subtract multiply divide minimum maximum less less_equal equal not_equal absolute negative sqrt floor ceil trunc rint "
    "where spread pow floor_divide"
).split()


@cython.final
cdef class Formulas:
    """The formulas of one function in one run."""

    def __init__(self, ScoreInputs inputs not None):
        self.inputs = inputs
        self.loops = choose_loops(strcmp(inputs.kernels.name, b"portable") == 0)
        self.memory = []
        self.fields = []
        self.requested = []

    cdef int add(self, recording, bint has_score, range_of) except -1:
        """Add the guard of a recording, and with ``has_score`` its score. With ``range_of``, as in ceilings.py, add its ceiling too."""
        cdef Formula *formula = &self.formulas[self.count]
        cdef Assembler assembler = Assembler(self)
        graph = recording.graph
        score = recording.score if has_score else None
        ceiling = recording.ceiling(range_of) if has_score and range_of is not None else None
        results = [term for term in (recording.guard, score, ceiling) if term is not None]
        scalars = [term for term in graph.needed_for(*results) if term.is_scalar]
        formula.scalars = assembler.assemble(scalars, recording.guard)
        formula.has_score = has_score
        if has_score:
            score_terms = graph.needed_for(score)
            formula.score = assembler.assemble(score_terms, score)
            operations = [term.name for term in score_terms if term.arguments and not term.is_scalar]
            formula.row_cost = sum([OWN_COST if name in OPERATIONS else NUMPY_COST for name in operations])
        if ceiling is not None:
            formula.ceiling = assembler.assemble(graph.needed_for(ceiling), ceiling)
        self.count += 1

    cdef const Formula *for_present_pod(self) except? NULL:
        """Return the first formula whose guard the host's present Pod passes, with its scalars computed; or NULL."""
        cdef Py_ssize_t number
        for number in range(self.request_count):
            fill(self.requests[number].items, self.inputs.request(<ScoreColumn> self.requested[number]))
        return first_passed(self)

    cdef const Formula *for_requests(self, const double *request_C) noexcept nogil:
        """Like ``for_present_pod``, for the requests of a Pod of the array loop."""
        cdef Request request
        for request in self.requests[: self.request_count]:
            fill(request.items, 0 if request.index < 0 else request_C[request.index] / request.unit)
        return first_passed(self)

    cdef object scores(self, const Formula *formula, const uint64_t *rows_B, Py_ssize_t count):
        """Return the scores of ``count`` rows as a new array, right after the formula was found for a Pod."""
        cdef Py_ssize_t start, size
        cdef Py_ssize_t stride = (count + STEP - 1) // STEP * STEP
        cdef double *items
        pack_fields(self, rows_B, count, stride)
        scores_K = self.inputs.arrays.empty(count, &items)
        for start in range(0, count, SLOTS):
            size = min(count - start, <Py_ssize_t> SLOTS)
            memcpy(items + start, self.loops.run(&formula.score, self.packed + start, stride, size), size * sizeof(double))
        return scores_K


cdef inline void fill(double *items, double value) noexcept nogil:
    cdef Py_ssize_t item
    for item in range(STEP):
        items[item] = value


cdef inline const Formula *first_passed(Formulas formulas) noexcept nogil:
    cdef Py_ssize_t number
    for number in range(formulas.count):
        if formulas.loops.run(&formulas.formulas[number].scalars, NULL, 0, 1)[0]:
            return &formulas.formulas[number]
    return NULL


cdef int pack_fields(Formulas formulas, const uint64_t *rows_B, Py_ssize_t count, Py_ssize_t stride) except -1:
    """Copy the fields of some rows to ``packed``, each ``stride`` items after the last."""
    cdef ScoreInputs inputs = formulas.inputs
    cdef ScoreColumn column
    cdef const double *values_N
    cdef Py_ssize_t number
    cdef Py_ssize_t field_count = len(formulas.fields)
    if formulas.packed == NULL:  # one row's GPUs follow the fields
        size = field_count * inputs.block_count * BLOCK_ROWS + formulas.gpu_width
        formulas.packed = <double *> allocate(formulas.memory, size * sizeof(double))
    for number in range(field_count):
        kind, resource = <tuple> formulas.fields[number]
        if kind != "gpu_free":
            column = inputs.column_by_resource[resource]
            values_N = column.free_N if kind == "free" else column.used_N if kind == "used" else column.allocatable_N
            inputs.kernels.gather(formulas.packed + number * stride, count, values_N, rows_B, inputs.block_count)
        elif resource == 0:
            pack_gpus(formulas, rows_B, formulas.packed + number * stride, stride, formulas.packed + field_count * stride)


cdef int pack_gpus(Formulas formulas, const uint64_t *rows_B, double *packed, Py_ssize_t stride, double *free_G) except -1:
    cdef Py_ssize_t block, device
    cdef uint64_t rows
    for block in range(formulas.inputs.block_count):
        rows = rows_B[block]
        while rows:
            formulas.inputs.read_gpus(take_row(&rows, block), free_G, formulas.gpu_width)
            for device in range(formulas.gpu_width):
                packed[device * stride] = free_G[device]
            packed += 1


@cython.final
cdef class Assembler:
    """Writes the programs of one formula."""

    cdef Formulas formulas
    cdef dict operand_by_term

    def __cinit__(self, Formulas formulas):
        self.formulas = formulas
        self.operand_by_term = {}

    cdef Program assemble(self, list terms, result) except *:
        """Return the program that computes some terms. The scalars of earlier programs are not computed again."""
        cdef Program program
        terms = [term for term in terms if not (term.is_scalar and term in self.operand_by_term)]
        cdef Py_ssize_t size = sum([register_size(term) for term in terms])
        cdef double *register = <double *> allocate(self.formulas.memory, size * sizeof(double))
        program.first = <Instruction *> allocate(self.formulas.memory, len(terms) * sizeof(Instruction))
        program.end = program.first
        for term in terms:
            if term.arguments:
                self.write(program.end, term, register)
                program.end += 1
            elif term.name == "constant":
                fill(register, term.detail)
            self.operand_by_term[term] = self.locate(term, register)
            register += register_size(term)
        program.result = self.operand_of(result)
        return program

    cdef tuple locate(self, term, double *register):
        """Return the members of a term's ``Operand``: its address, field and step."""
        if term.name == "request":
            return <size_t> self.request_items(term.detail), 0, 0
        if term.name == "field":
            return 0, self.number_of(term.detail), STEP
        if term.name in ("low", "high"):
            return 0, 2 * self.number_of(term.detail) + (term.name == "high"), STEP
        return <size_t> register, 0, 0 if term.is_scalar else STEP

    cdef Operand operand_of(self, term) except *:
        address, field, step = self.operand_by_term[term]
        return Operand(<const double *> <size_t> address, field, step)

    cdef int write(self, Instruction *instruction, term, double *register) except -1:
        cdef Py_ssize_t number
        cdef tuple arguments = term.arguments
        instruction.code = OPERATIONS.index(term.name) if term.name in OPERATIONS else NUMPY_LOOP
        instruction.operand_count = len(arguments)
        instruction.out = register
        for number in range(3):
            instruction.operands[number] = self.operand_of(arguments[min(number, len(arguments) - 1)])
        if instruction.code >= FLOOR_DIVIDE:
            use_numpy_loop(instruction, getattr(np, term.name))

    cdef Py_ssize_t number_of(self, tuple field) except -1:
        """Return the number of a field, which is added to ``fields`` if it is new."""
        cdef Formulas formulas = self.formulas
        if field not in formulas.fields:
            formulas.packed = NULL
            if field[0] == "gpu_free":  # they are read together
                formulas.gpu_width = formulas.inputs.gpu_width()
                formulas.fields += [("gpu_free", device) for device in range(formulas.gpu_width)]
            else:
                formulas.fields.append(field)
        return formulas.fields.index(field)

    cdef double *request_items(self, str resource) except NULL:
        """Return where the programs read the Pod's request of a resource. The first call allocates that place."""
        cdef Formulas formulas = self.formulas
        cdef ScoreColumn column = formulas.inputs.column(resource)
        cdef Request *earlier = formulas.requests
        cdef Py_ssize_t count = formulas.request_count
        if column not in formulas.requested:
            formulas.requests = <Request *> allocate(formulas.memory, (count + 1) * sizeof(Request))
            if count:
                memcpy(formulas.requests, earlier, count * sizeof(Request))
            formulas.requests[count] = Request(<double *> allocate(formulas.memory, STEP * sizeof(double)), column.index, column.unit)
            formulas.requested.append(column)
            formulas.request_count += 1
        return formulas.requests[<Py_ssize_t> formulas.requested.index(column)].items


cdef Py_ssize_t register_size(term) except -1:
    if not term.arguments and term.name != "constant":
        return 0
    return (<Py_ssize_t> STEP if term.is_scalar else <Py_ssize_t> SLOTS) + REGISTER_GAP


cdef int use_numpy_loop(Instruction *instruction, ufunc) except -1:
    """Point an instruction at the float64 loop of one of numpy's ufuncs."""
    cdef Py_ssize_t number = ufunc.types.index("d" * instruction.operand_count + "->d")
    cdef const UfuncHead *head = <const UfuncHead *> (<char *> <PyObject *> ufunc + sizeof(PyObject))
    if head.input_count != instruction.operand_count or head.output_count != 1 or head.loops[number] == NULL:
        raise NotImplementedError(f"np.{ufunc.__name__} in this version of numpy")
    instruction.loop = head.loops[number]
    instruction.loop_data = NULL if head.loop_data == NULL else head.loop_data[number]
