"""Assemble recordings into programs for the interpreter in program_loops.h, and find the formula that serves a Pod.

Each term of a formula gets a register, and each operation an instruction. A formula's first program computes the terms that depend only on
the Pod, and so are scalars. It also says whether the Pod meets the path condition, that is, takes the same branches as the recorded one.
The programs for the score and its upper bound then read those registers, and the fields of up to 64 rows or boxes.

Each reduction over the rows runs between the two, as a ``Stage``. For ``load - load.mean()``, one stage computes ``load`` as a further
field and sums it, another counts the rows, and the program ``late_scalars`` divides the two.
"""

cimport cython
from cpython.object cimport PyObject
from libc.math cimport NAN
from libc.stddef cimport ptrdiff_t
from libc.string cimport memcpy

from kubesim._core.formula.structs cimport FLOOR_DIVIDE, NUMPY_LOOP, SLOTS, NumpyLoop, Operand
from kubesim._core.scheduler.memory cimport allocate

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
cdef tuple POSITION = ("position", None)
cdef list OPERATIONS = (  # in the order of their codes
    "add subtract multiply divide minimum maximum less less_equal equal not_equal absolute negative sqrt floor ceil trunc rint "
    "where spread pow floor_divide"
).split()


cdef class Formulas:
    """The formulas of one function, for as long as their guards hold. A subclass writes the requests and the fields."""

    def __init__(self, bint is_portable):
        self.loops = choose_loops(is_portable)
        self.memory = []
        self.guards = Guards()
        self.fields = []
        self.requests = []
        self.request_items = <double *> allocate(self.memory, REQUESTS_MAX * STEP * sizeof(double))

    cdef int add(self, recording, range_of) except -1:
        """Add the path condition of a recording, and any score. With ``range_of``, as in upper_bounds.py, add its upper bound too.

        Raises NotImplementedError, after which the formulas must be dropped.
        """
        cdef Formula *formula = &self.formulas[self.count]
        cdef Assembler assembler = Assembler(self, recording.graph)
        formula.has_score = recording.score is not None
        if formula.has_score:
            assembler.assemble_formula(formula, recording, range_of)
            self.guards.extend(recording.guards)
            self.compares |= formula.compares
        else:
            formula.scalars = assembler.scalars_for([recording.path_condition], recording.path_condition)
        self.count += 1

    cdef Py_ssize_t number_of(self, tuple field) except -1:
        """Return the number of a field, which is added to ``fields`` if it is new."""
        if field not in self.fields:
            self.fields.append(field)
        return self.fields.index(field)

    cdef int reserve(self, Py_ssize_t row_count) except -1:
        """Make room in ``packed`` for the fields of some rows, and for one spare field. Write their positions if a formula reads those."""
        cdef Py_ssize_t row
        cdef double *positions
        self.row_count = row_count
        self.stride = (row_count + STEP - 1) // STEP * STEP
        cdef Py_ssize_t size = self.stride * (len(self.fields) + 1)
        if size > self.packed_size:
            self.packed_size = 2 * size
            self.packed_memory = []
            self.packed = <double *> allocate(self.packed_memory, self.packed_size * sizeof(double))
        if self.has_positions:
            positions = self.packed + self.number_of(POSITION) * self.stride
            for row in range(row_count):
                positions[row] = row

    cdef const Formula *first_passed(self) noexcept nogil:
        """Return the first formula whose conditions hold, with its scalars computed; or NULL. A stage needs the rows in ``packed``."""
        cdef Py_ssize_t number, stage
        cdef const Formula *formula
        for number in range(self.count):
            formula = &self.formulas[number]
            if not self.loops.run(&formula.scalars, NULL, 0, 1)[0]:
                continue
            for stage in range(formula.stage_count):
                run_stage(self, &formula.stages[stage])
            if not formula.compares or self.loops.run(&formula.late_scalars, NULL, 0, 1)[0]:
                return formula
        return NULL

    cdef void run(self, const Program *program, double *results) noexcept nogil:
        """Write a program's result for each row in ``packed``."""
        cdef Py_ssize_t size
        cdef Py_ssize_t start = 0
        while start < self.row_count:
            size = min(self.row_count - start, <Py_ssize_t> SLOTS)
            memcpy(results + start, self.loops.run(program, self.packed + start, self.stride, size), size * sizeof(double))
            start += SLOTS


cdef inline void run_stage(Formulas formulas, const Stage *stage) noexcept nogil:
    """Reduce with numpy's own loop, as numpy would call it, so that a sum has the same bits."""
    cdef double result = formulas.row_count
    cdef ptrdiff_t count = formulas.row_count
    cdef ptrdiff_t[3] strides = [0, sizeof(double), 0]
    cdef double *items = formulas.packed + stage.field * formulas.stride
    cdef char *arrays[3]
    if stage.reduction.loop != NULL:
        formulas.loops.run(&stage.scalars, NULL, 0, 1)
        if stage.items.first != stage.items.end:
            formulas.run(&stage.items, items)
        result = 0 if stage.is_sum else items[0]
        arrays[:] = [<char *> &result, <char *> items, <char *> &result]
        stage.reduction.loop(arrays, &count, strides, stage.reduction.loop_data)
    fill(stage.reduction.out, result)


@cython.final
cdef class Assembler:
    """Writes the programs of one formula."""

    cdef Formulas formulas
    cdef object graph
    cdef dict operand_by_term
    cdef set kept  # the terms that later programs need not compute again: the scalars, and the items of the stages

    def __cinit__(self, Formulas formulas, graph):
        self.formulas = formulas
        self.graph = graph
        self.operand_by_term = {}
        self.kept = set()

    cdef int assemble_formula(self, Formula *formula, recording, range_of) except -1:
        score, upper_bound = (recording.score, None) if range_of is None else recording.score_and_upper_bound(range_of)
        wanted = (recording.path_condition, recording.late_condition, score, recording.leading, upper_bound)
        results = [term for term in wanted if term is not None]
        needed = self.graph.needed_for(*results)
        formula.scalars = self.assemble([term for term in needed if term.is_scalar and not term.compares], recording.path_condition)
        formula.is_proven = recording.is_isolated
        formula.compares = recording.compares()
        if formula.compares:
            self.assemble_stages(formula, [term for term in needed if term.is_reduction])
            formula.late_scalars = self.scalars_for(results, recording.late_condition)
            self.formulas.has_positions = POSITION in [term.detail for term in needed] or self.formulas.has_positions
        formula.score = self.program_for(score)
        formula.row_cost = sum([OWN_COST if term.name in OPERATIONS else NUMPY_COST for term in self.missing(score) if term.arguments])
        formula.has_leading = recording.leading is not None
        if formula.has_leading:
            formula.leading = self.program_for(recording.leading)
        if upper_bound is not None:
            formula.upper_bound = self.program_for(upper_bound)

    cdef int assemble_stages(self, Formula *formula, list reductions) except -1:
        cdef Stage *stage
        formula.stages = <Stage *> allocate(self.formulas.memory, len(reductions) * sizeof(Stage))
        for term in reductions:
            stage = &formula.stages[formula.stage_count]
            formula.stage_count += 1
            if term.arguments:
                self.assemble_items(stage, term.arguments[0])
                stage.is_sum = term.name == "add.reduce"
                stage.reduction.operand_count = 2
                use_numpy_loop(&stage.reduction, getattr(np, term.name.removesuffix(".reduce")))
            stage.reduction.out = <double *> allocate(self.formulas.memory, (STEP + REGISTER_GAP) * sizeof(double))
            self.operand_by_term[term] = self.locate(term, stage.reduction.out)
            self.kept.add(term)

    cdef int assemble_items(self, Stage *stage, items) except -1:
        stage.scalars = self.scalars_for([items], self.graph.true)
        stage.items = self.program_for(items)
        stage.field = stage.items.result.field
        if stage.items.result.items != NULL:
            stage.field = len(self.formulas.fields)
            self.formulas.fields.append(None)
            self.operand_by_term[items] = 0, stage.field, STEP
            self.kept.add(items)

    cdef list missing(self, result):
        return self.graph.needed_for(result, known=self.kept)

    cdef Program program_for(self, result) except *:
        return self.assemble(self.missing(result), result)

    cdef Program scalars_for(self, list terms, result) except *:
        """Return a program that computes the scalars which some terms still need."""
        return self.assemble([term for term in self.graph.needed_for(result, *terms, known=self.kept) if term.is_scalar], result)

    cdef Program assemble(self, list terms, result) except *:
        """Return the program that computes some terms."""
        cdef Program program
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
            if term.is_scalar:
                self.kept.add(term)
            register += register_size(term)
        program.result = self.operand_of(result)
        return program

    cdef tuple locate(self, term, double *register):
        """Return the members of a term's ``Operand``: its address, field and step."""
        if term.name == "request":
            return <size_t> self.request_items(term.detail), 0, 0
        if term.name == "field":
            return 0, self.formulas.number_of(term.detail), STEP
        if term.name in ("low", "high"):
            return 0, 2 * self.formulas.number_of(term.detail) + (term.name == "high"), STEP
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
        if term.name == "call":
            function = term.detail
            self.formulas.memory.append(function)
            instruction.loop = call_unary if len(arguments) == 1 else call_binary
            instruction.loop_data = <void *> function
        elif instruction.code >= FLOOR_DIVIDE:
            use_numpy_loop(instruction, getattr(np, term.name))

    cdef double *request_items(self, request) except NULL:
        """Return where the programs read a request."""
        cdef list requests = self.formulas.requests
        if request not in requests:
            if len(requests) == REQUESTS_MAX:
                raise NotImplementedError(f"more than {REQUESTS_MAX} single amounts")
            requests.append(request)
        return self.formulas.request_items + <Py_ssize_t> requests.index(request) * STEP


cdef Py_ssize_t register_size(term) except -1:
    if not term.arguments and term.name != "constant":
        return 0
    return (<Py_ssize_t> STEP if term.is_scalar else <Py_ssize_t> SLOTS) + REGISTER_GAP


cdef void call_unary(char **arrays, const ptrdiff_t *count, const ptrdiff_t *strides, void *function) noexcept nogil:
    call_for_items(arrays, count[0], strides, function, 1)


cdef void call_binary(char **arrays, const ptrdiff_t *count, const ptrdiff_t *strides, void *function) noexcept nogil:
    call_for_items(arrays, count[0], strides, function, 2)


cdef void call_for_items(char **arrays, ptrdiff_t count, const ptrdiff_t *strides, void *function, int operand_count) noexcept with gil:
    """Act as the loop of a ufunc, for a built-in function of floats. An error, or a result that is no real number, gives NaN."""
    cdef double *results = <double *> arrays[operand_count]
    cdef ptrdiff_t item
    for item in range(count):
        first = (<double *> (arrays[0] + item * strides[0]))[0]
        try:
            if operand_count == 1:
                results[item] = (<object> function)(first)
            else:
                results[item] = (<object> function)(first, (<double *> (arrays[1] + item * strides[1]))[0])
        except (ArithmeticError, TypeError, ValueError):
            results[item] = NAN


cdef int use_numpy_loop(Instruction *instruction, ufunc) except -1:
    """Point an instruction at the float64 loop of one of numpy's ufuncs."""
    if type(ufunc) is not np.ufunc:
        raise NotImplementedError("a patched numpy")
    cdef Py_ssize_t number = ufunc.types.index("d" * instruction.operand_count + "->d")
    cdef const UfuncHead *head = <const UfuncHead *> (<char *> <PyObject *> ufunc + sizeof(PyObject))
    if head.input_count != instruction.operand_count or head.output_count != 1 or head.loops[number] == NULL:
        raise NotImplementedError(f"np.{ufunc.__name__} in this version of numpy")
    instruction.loop = head.loops[number]
    instruction.loop_data = NULL if head.loop_data == NULL else head.loop_data[number]
