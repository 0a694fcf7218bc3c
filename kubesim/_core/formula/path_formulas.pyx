"""``PathFormulas``: run the recorded paths of a ``ScalarPlugin``'s method on the rows (nodes) of the node table.

A *path* is one way through the method's branches. Its formula gives NaN for the rows that go another way, or for which it is in doubt.
A row for which all paths give NaN is *open*, and gets a plain call. So does the first row of each path. That call tests the formula,
shows the type of its results, and records what the path reads of the Pod and the node.

For example, with the paths A and B, the rows ``A A B open A B`` need calls for the first, the third and the fourth.
"""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport int8_t, int64_t

from kubesim._core.formula.programs cimport FORMULAS_MAX, Formulas, fill
from kubesim._core.formula.structs cimport SLOTS, STEP
from kubesim._core.scheduler.placement cimport Rows

import numpy as np

cdef enum:
    OPEN = -1
    NO_NODE = -2  # such a row is left to the loop of plain calls too, which gives it 0

cdef object FLOAT64 = np.dtype(np.float64), INT8 = np.dtype(np.int8), zeros = np.zeros


@cython.final
cdef class PathFormulas(Formulas):
    """The paths of one method, for the Pods that request the same resources."""

    cdef bint is_constant[FORMULAS_MAX]  # whether a path returns the same object for all its rows, as each of a filter's does
    cdef readonly bint is_refuted        # whether a plain call has given another result than a formula

    def __init__(self):
        Formulas.__init__(self, is_portable=False)

    @property
    def is_empty(self):
        return self.count == 0

    @property
    def is_full(self):
        return self.count == FORMULAS_MAX

    def hold(self):
        """Return whether all that the paths have read is unchanged."""
        return self.premises.hold()

    def add_path(self, recording):
        """Add a recording that has a score. Raises NotImplementedError, after which the formulas must be dropped."""
        self.is_constant[self.count] = recording.has_constant_answer
        self.add(recording, None)

    def drop_last_path(self):
        self.count -= 1

    def evaluate(self, table, requests, rows):
        """Return the value of each row, the number of its path or a negative one, and the number of open rows."""
        cdef Py_ssize_t number, start, open_count = 0
        cdef const int64_t[:] rows_K = rows
        cdef Rows amounts = <Rows?> table.rows
        values = zeros(len(rows_K), FLOAT64)
        paths = zeros(len(rows_K), INT8)
        cdef double[::1] values_K = values
        cdef int8_t[::1] path_K = paths
        for number in range(len(self.requests)):
            fill(self.request_items + number * STEP, requests[self.requests[number]])
        for number in range(self.count):
            self.loops.run(&self.formulas[number].scalars, NULL, 0, 1)
        self.pack_fields(table, amounts, rows, rows_K)
        for number in range(self.row_count):
            path_K[number] = OPEN if amounts.alive_N[rows_K[number]] else NO_NODE
        for start in range(0, self.row_count, <Py_ssize_t> SLOTS):
            open_count += self.evaluate_block(start, &values_K[start], &path_K[start])
        return values, paths, open_count

    cdef int pack_fields(self, table, Rows amounts, rows, const int64_t[:] rows_K) except -1:
        """Copy what ``NodeView.free`` and ``NodeView.allocatable`` give for some rows to ``packed``."""
        cdef Py_ssize_t number, index, row, column
        cdef int64_t is_free
        cdef const int64_t[:] counted_K
        cdef double *packed
        cdef dict column_of = table.columns.index_of
        self.reserve(len(rows_K))
        for number, (kind, resource) in enumerate(self.fields):
            packed = self.packed + number * self.stride
            is_free = kind == "free"
            if resource == "pods":
                for index in range(self.row_count):
                    row = rows_K[index]
                    packed[index] = amounts.count_max_N[row] - is_free * amounts.count_N[row]
            elif table.devices is not None:
                allocatable_K, used_K = table.amounts(resource, rows)
                counted_K = allocatable_K - used_K if is_free else allocatable_K
                for index in range(self.row_count):
                    packed[index] = counted_K[index]
            else:
                column = column_of[resource] if resource in column_of else table.column(resource)
                for index in range(self.row_count):
                    row = rows_K[index]
                    packed[index] = amounts.allocatable_NR[row, column] - is_free * amounts.used_NR[row, column]

    cdef Py_ssize_t evaluate_block(self, Py_ssize_t start, double *values, int8_t *paths) noexcept:
        """Try the paths in turn on up to ``SLOTS`` rows, and return how many stay open."""
        cdef Py_ssize_t number, index, open_count = 0
        cdef Py_ssize_t size = min(self.row_count - start, <Py_ssize_t> SLOTS)
        cdef const double *results
        for index in range(size):
            open_count += paths[index] == OPEN
        for number in range(self.count):
            if not open_count:
                break
            results = self.loops.run(&self.formulas[number].score, self.packed + start, self.stride, size)
            for index in range(size):
                if paths[index] == OPEN and not isnan(results[index]):
                    values[index] = results[index]
                    paths[index] = <int8_t> number
                    open_count -= 1
        return open_count

    def call_the_rest(self, call, rows, double[::1] values_K, int8_t[::1] path_K):
        """Make the plain calls that ``evaluate`` has left, in the order of the rows, and return their results.

        ``call`` takes a list of rows. Afterwards, the rows that it has got are those with a negative number in ``path_K``.
        """
        cdef Py_ssize_t index, path
        cdef Py_ssize_t done_count = 0
        cdef list results = []
        cdef double constants[FORMULAS_MAX]
        cdef bint is_tested[FORMULAS_MAX]
        for path in range(<Py_ssize_t> FORMULAS_MAX):
            is_tested[path] = False
        for index in range(len(path_K)):
            path = path_K[index]
            if path < 0:
                continue
            if done_count < index:
                results += call(rows[done_count:index].tolist())
                done_count = index
                if not self.premises.hold():  # a path without a formula may change what the others read
                    break
            done_count += 1
            if not is_tested[path]:
                is_tested[path] = True
                path_K[index] = OPEN
                (result,) = call([rows.item(index)])
                results.append(result)
                if self.is_constant[path]:
                    constants[path] = result
                elif result != values_K[index]:
                    self.is_refuted = True
                    break
            elif self.is_constant[path]:
                values_K[index] = constants[path]
        if done_count < len(path_K):
            path_K[done_count:] = OPEN
            values_K[done_count:] = 0
            results += call(rows[done_count:].tolist())
        return results
