"""``PathFormulas``: compute a ``ScalarPlugin``'s ``filter_node`` or ``score_node`` for many nodes (rows), without a call for each.

The method is recorded once for each path through its branches. A path's formula gives NaN for the nodes that take another path, and where
floats may not give Python's result. ``evaluate`` tries the formulas in turn, and ``Evaluation.complete`` calls the method for:

- each node for which all formulas give NaN;
- the first node of each new path. That call tests the formula, records what the path reads of the Pod and the node, and gives a sample
  result, from which the type of the others is taken.

For example, six nodes take the paths A, A, B, none, A, B, and both paths are new. The method is called for the first, third and fourth.
"""

cimport cython
from cpython.buffer cimport PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from libc.math cimport isnan
from libc.stdint cimport int8_t, int64_t, uint32_t

from kubesim._core.formula.programs cimport FORMULAS_MAX, Formulas, fill
from kubesim._core.formula.structs cimport SLOTS, STEP
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.placement cimport Rows

import numpy as np

from kubesim._core.scheduler.row_results import score_array

cdef enum:
    NO_PATH = -1  # in place of a path, for a row that needs a call
    NO_NODE = -2  # a row without a node. The loop of calls gets it too, and gives it 0

cdef object FLOAT64 = np.dtype(np.float64), INT64 = np.dtype(np.int64), empty = np.empty


@cython.final
cdef class PathFormulas(Formulas):
    """The paths of one method, for the Pods that request the same resources."""

    cdef bint is_constant[FORMULAS_MAX]  # whether a path returns the same object for all its rows, as each of a filter's does
    cdef list samples                    # by path, the result of one call; None until then
    cdef readonly bint is_refuted        # whether a plain call has contradicted a formula

    def __init__(self):
        Formulas.__init__(self, is_portable=False)
        self.samples = [None] * FORMULAS_MAX

    @property
    def is_empty(self):
        return self.count == 0

    @property
    def is_full(self):
        return self.count == FORMULAS_MAX

    def hold(self):
        """Return whether the variables and attributes that the paths have read are unchanged."""
        return self.guards.hold()

    def add_path(self, recording):
        """Add a recording that has a score. Raises NotImplementedError, after which the formulas must be dropped."""
        self.is_constant[self.count] = recording.has_constant_answer
        self.add(recording, None)

    def drop_last_path(self):
        self.count -= 1

    def evaluate(self, table, requests, rows):
        """Run the formulas on some rows, for a Pod with these requests."""
        cdef Py_ssize_t number, start
        cdef const int64_t[:] rows_K = rows
        cdef Rows amounts = <Rows?> table.rows
        cdef Evaluation found = Evaluation(self, rows)
        for number in range(len(self.requests)):
            fill(self.request_items + number * STEP, requests[self.requests[number]])
        for number in range(self.count):
            self.loops.run(&self.formulas[number].scalars, NULL, 0, 1)
        self.pack_fields(table, amounts, rows, rows_K)
        for number in range(self.row_count):
            found.path_K[number] = NO_PATH if amounts.alive_N[rows_K[number]] else NO_NODE
        for start in range(0, self.row_count, <Py_ssize_t> SLOTS):
            found.uncovered_count += self.evaluate_block(start, found.values_K + start, found.path_K + start)
        return found

    cdef int pack_fields(self, table, Rows amounts, rows, const int64_t[:] rows_K) except -1:
        """Copy what ``NodeView.free`` and ``NodeView.allocatable`` give for some rows to ``packed``."""
        cdef Py_ssize_t number, index, row, column, width
        cdef Py_ssize_t count = len(rows_K)
        cdef int64_t is_free
        cdef const int64_t *allocatable
        cdef const int64_t *used
        cdef const int64_t[:] counted_K
        cdef double *packed
        cdef dict column_of = table.columns.index_of
        self.reserve(count)
        for number, (kind, resource) in enumerate(self.fields):
            packed = self.packed + number * self.stride
            is_free = kind == "free"
            if resource == "pods":
                for index in range(count):
                    row = rows_K[index]
                    packed[index] = amounts.count_max_N[row] - is_free * amounts.count_N[row]
            elif table.devices is not None:
                allocatable_K, used_K = table.amounts(resource, rows)
                counted_K = allocatable_K - used_K if is_free else allocatable_K
                for index in range(count):
                    packed[index] = counted_K[index]
            else:
                column = column_of[resource] if resource in column_of else table.column(resource)
                allocatable = &amounts.allocatable_NR[0, column]
                used = &amounts.used_NR[0, column]
                width = amounts.allocatable_NR.shape[1]
                for index in range(count):
                    row = rows_K[index]
                    packed[index] = allocatable[row * width] - (used[row * width] if is_free else 0)

    cdef Py_ssize_t evaluate_block(self, Py_ssize_t start, double *values, int8_t *paths) noexcept:
        """Try the paths in turn on up to ``SLOTS`` rows, and return how many get no result from any."""
        cdef Py_ssize_t number, index, uncovered_count = 0
        cdef Py_ssize_t size = min(self.row_count - start, <Py_ssize_t> SLOTS)
        cdef const double *results
        for index in range(size):
            uncovered_count += paths[index] == NO_PATH
        for number in range(self.count):
            if not uncovered_count:
                break
            results = self.loops.run(&self.formulas[number].score, self.packed + start, self.stride, size)
            for index in range(size):
                if paths[index] == NO_PATH and not isnan(results[index]):
                    values[index] = results[index]
                    paths[index] = <int8_t> number
                    uncovered_count -= 1
        return uncovered_count


@cython.final
cdef class Evaluation:
    """The results of the formulas for some rows. An array in ``_K`` has an entry for each of those."""

    cdef PathFormulas formulas
    cdef object rows
    cdef Py_ssize_t count
    cdef list memory
    cdef double *values_K
    cdef int8_t *path_K  # the number of each row's path, or NO_PATH or NO_NODE
    cdef readonly Py_ssize_t uncovered_count
    cdef readonly Py_ssize_t replaced_count  # the calls that ``complete`` has saved, also if a later one has raised

    def __cinit__(self, PathFormulas formulas not None, rows):
        self.formulas = formulas
        self.rows = rows
        self.count = len(rows)
        self.memory = []
        self.values_K = <double *> allocate(self.memory, self.count * (sizeof(double) + 1))
        self.path_K = <int8_t *> (self.values_K + self.count)

    def uncovered_rows(self):
        return self.rows[[index for index in range(self.count) if self.path_K[index] == NO_PATH]]

    def complete(self, call, bint is_plain_pod):
        """Return the array that calls for all rows would give, and a list with a result of each type in it.

        ``call`` calls the method for a list of rows. ``is_plain_pod`` says that only the Pod's containers have requests. For any other Pod,
        each path is tested again, since the method may read fields of it that the earlier Pods lacked.
        """
        cdef list samples = self.formulas.samples if is_plain_pod else [None] * FORMULAS_MAX
        cdef list called = []
        cdef uint32_t used_paths = self.call_the_rest(call, samples, called)
        cdef Py_ssize_t path
        results_seen = called + [samples[path] for path in range(self.formulas.count) if used_paths >> path & 1]
        seen_K = score_array(results_seen)
        results = self.values_as(seen_K.dtype)
        if called:
            results[[index for index in range(self.count) if self.path_K[index] < 0]] = seen_K[: len(called)]
        return results, results_seen

    cdef uint32_t call_the_rest(self, call, list samples, list called) except? 0:
        """Make the calls in the order of the rows, and mark those rows as NO_PATH. Return a bit for each path of the other rows."""
        cdef PathFormulas formulas = self.formulas
        cdef Py_ssize_t index, path
        cdef Py_ssize_t done_count = 0
        cdef uint32_t used_paths = 0
        for index in range(self.count):
            path = self.path_K[index]
            if path < 0:
                continue
            if done_count < index:
                called += call(self.rows[done_count:index].tolist())
                done_count = index
                if not formulas.guards.hold():  # a path without a formula may change what the others read
                    break
            done_count += 1
            if samples[path] is None:
                self.path_K[index] = NO_PATH
                called += call([self.rows.item(index)])
                samples[path] = called[len(called) - 1]
                if not formulas.is_constant[path] and samples[path] != self.values_K[index]:
                    formulas.is_refuted = True
                    break
                continue
            self.replaced_count += 1
            used_paths |= <uint32_t> 1 << path
            if formulas.is_constant[path]:
                self.values_K[index] = samples[path]
        if done_count < self.count:
            called += call(self.rows[done_count:].tolist())
        for index in range(done_count, self.count):
            self.path_K[index] = NO_PATH
        return used_paths

    cdef object values_as(self, dtype):
        """Return the values in a new array. Those of the rows without a path are 0."""
        cdef Py_buffer view
        cdef Py_ssize_t index
        cdef double value
        cdef bint is_integer = dtype is INT64
        results = empty(self.count, INT64 if is_integer else FLOAT64)
        PyObject_GetBuffer(results, &view, PyBUF_WRITABLE)
        for index in range(self.count):
            value = self.values_K[index] if self.path_K[index] >= 0 else 0
            if is_integer:
                (<int64_t *> view.buf)[index] = <int64_t> value
            else:
                (<double *> view.buf)[index] = value
        PyBuffer_Release(&view)
        if is_integer or dtype is FLOAT64 or (dtype.kind == "u" and results.min() < 0):  # numpy makes floats of -1 and 2**63
            return results
        return results.astype(dtype)
