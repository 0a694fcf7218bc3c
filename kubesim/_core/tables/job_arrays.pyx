"""Check and convert a short table of jobs, for ``workload/traces/arrays.py``. In numpy, that would take thirty calls.

For example, a column of cores [0.5, 2] becomes the millicores [500, 2000]. This is a fast path for the *table reader*, the general Python
code that reads tables of jobs, which is also its reference implementation. That reader warns about suspicious input, such as durations that
look like milliseconds. This module never warns: at any doubt it returns None, and the caller uses the table reader.

A *field* is one of a job's five numbers, ARRIVAL to GPUS. An array with the suffix ``_F`` has an entry for each field, and one with ``_J``
for each job. ``_FJ`` has both, at ``field * count + job``. ``given`` values are in the user's units, and an ``amount`` is in kubesim's.
``values`` is the table reader's module ``workload/traces/tables/values.py``, and ``Work`` is in ``workload/traces/accounting.py``.
"""

cimport cython
from cpython.buffer cimport PyBUF_RECORDS_RO, PyBuffer_Release, PyObject_GetBuffer
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.math cimport ceil, fabs, fmod, rint
from libc.stdint cimport int8_t, int16_t, int32_t, int64_t
from libc.string cimport memcpy

from kubesim._core.replay.buffers cimport memory_of

from numpy import empty, float64 as FLOAT64, int64 as INT64

cpdef enum:
    ARRIVAL, DURATION, CPU, MEMORY, GPUS, FIELD_COUNT
    OTHER = -1  # in place of a field, for a column that the caller reads

cdef enum:
    WHOLE = 1000  # the thousandths of one GPU

cdef double HOUR_NS = 3600e9
cdef Py_ssize_t SAMPLED_JOBS = 100  # the table reader guesses a unit from at least this many

cdef enum Copied:  # what ``copy_column`` has found
    NOT_NUMBERS, INTEGERS, FLOATS

cdef union Cell:  # the bytes of one number, as each type that a column can have
    double real
    int64_t bits64
    int32_t bits32
    int16_t bits16
    int8_t bits8


@cython.final
cdef class ColumnReader:
    """Reads the tables that have one set of headers.

    Args:
        fields: The field of each column, or OTHER.
        units: For each field, the nanoseconds, millicores, bytes or thousandths of a GPU that 1 stands for.
        limits: For each field, the amount from which a value may be in another unit than its header says.
        day_numbers: A first arrival in this range may be a date, as a spreadsheet stores it.
        float_digits: The decimal digits of a time that a float holds.
        tolerance: An amount that is this close to a whole number, relatively, is that number.
    """

    cdef list fields
    cdef int64_t unit_F[<int> FIELD_COUNT]
    cdef double limit_F[<int> FIELD_COUNT]  # in the columns' units
    cdef double first_day, last_day, tolerance
    cdef int float_digits

    def __init__(self, list fields not None, units, limits, day_numbers, int float_digits, double tolerance):
        if not all(OTHER <= field < FIELD_COUNT for field in fields):
            raise ValueError(f"the fields are {fields}; expected numbers below {FIELD_COUNT}")
        self.fields = list(fields)
        self.float_digits = float_digits
        self.tolerance = tolerance
        self.first_day, self.last_day = day_numbers
        for position in range(FIELD_COUNT):
            self.unit_F[position] = units[position]
            self.limit_F[position] = limits[position] / units[position]

    def read(self, list columns not None, Py_ssize_t count):
        """Return the int64 array ``amount_FJ`` for columns of ``count`` numbers, or None if the table reader may warn or refuse."""
        if count < 1 or len(columns) != len(self.fields):
            return None
        cdef double *given_FJ = <double *> PyMem_Calloc(count, FIELD_COUNT * sizeof(double))
        if given_FJ == NULL:
            raise MemoryError
        try:
            return self.converted(columns, given_FJ, count)
        finally:
            PyMem_Free(given_FJ)

    cdef object converted(self, list columns, double *given_FJ, Py_ssize_t count):
        """Copy the columns into the zeroed ``given_FJ``, check them, and return the result of ``read``."""
        cdef Py_ssize_t position, field
        cdef Copied copied
        cdef bint has_floats = False
        for position in range(len(columns)):
            field = self.fields[position]
            if field == OTHER:
                continue
            if type(columns[position]) is list:
                copied = copy_list(columns[position], given_FJ + field * count, count)
            else:
                copied = copy_column(columns[position], given_FJ + field * count, count)
            if copied == NOT_NUMBERS:
                return None
            has_floats |= copied == FLOATS
        cdef bint may_be_dates = has_floats and self.first_day <= given_FJ[ARRIVAL * count] < self.last_day
        if may_be_dates or not self.are_in_range(given_FJ, count) or are_durations_odd(given_FJ + DURATION * count, count):
            return None
        amounts = empty((FIELD_COUNT, count), INT64)
        cdef int64_t *amount_FJ = <int64_t *> memory_of(amounts, FIELD_COUNT * count * sizeof(int64_t))
        for field in range(FIELD_COUNT):
            if field < CPU:  # ARRIVAL and DURATION
                self.convert_times(given_FJ + field * count, self.unit_F[field], amount_FJ + field * count, count)
            elif field < GPUS:
                self.convert_amounts(given_FJ + field * count, self.unit_F[field], amount_FJ + field * count, count)
        return amounts if convert_gpus(given_FJ + GPUS * count, amount_FJ + GPUS * count, count) else None

    cdef bint are_in_range(self, const double *given_FJ, Py_ssize_t count) noexcept:
        """Return whether all values are from 0 to below their limits."""
        cdef Py_ssize_t field, job
        for field in range(FIELD_COUNT):
            for job in range(count):
                if not 0 <= given_FJ[field * count + job] < self.limit_F[field]:
                    return False
        return True

    cdef void convert_times(self, const double *given_J, int64_t unit_ns, int64_t *time_ns_J, Py_ssize_t count) noexcept:
        """Convert times to nanoseconds, without the digits that are floating-point noise, as ``values.to_nanoseconds`` does.

        For example, 1,700,000,000.1 seconds have 19 digits in nanoseconds. If a float holds 15, fractions are rounded to 10,000 ns.
        """
        cdef Py_ssize_t job
        cdef int64_t whole, step_ns
        cdef int64_t exact_bound = 1  # a smaller value keeps each nanosecond
        for _ in range(self.float_digits + 1 - digits_of(unit_ns)):
            exact_bound *= 10
        for job in range(count):
            whole = <int64_t> given_J[job]
            time_ns_J[job] = whole * unit_ns
            if whole == given_J[job]:
                continue
            step_ns = 1
            while whole >= exact_bound * step_ns:
                step_ns *= 10
            time_ns_J[job] += <int64_t> rint((given_J[job] - whole) * (<double> unit_ns / step_ns)) * step_ns

    cdef void convert_amounts(self, const double *given_J, int64_t unit, int64_t *amount_J, Py_ssize_t count) noexcept:
        """As ``values.rounded_up``: round up, unless an amount differs from a whole number only by floating-point noise."""
        cdef Py_ssize_t job
        cdef double unrounded, nearest
        for job in range(count):
            unrounded = given_J[job] * unit
            amount_J[job] = <int64_t> unrounded
            if amount_J[job] != unrounded:
                nearest = rint(unrounded)
                amount_J[job] = <int64_t> (nearest if fabs(unrounded - nearest) <= self.tolerance * unrounded else ceil(unrounded))


cdef bint convert_gpus(const double *given_J, int64_t *milli_J, Py_ssize_t count) noexcept:
    """Convert GPUs to thousandths, as ``rows.gpu_milli`` does. Return whether each request is whole GPUs, or a share of one."""
    cdef Py_ssize_t job
    for job in range(count):
        milli_J[job] = <int64_t> rint(given_J[job] * WHOLE) if given_J[job] else 0
        if milli_J[job] > WHOLE and milli_J[job] % WHOLE:
            return False
    return True


def as_printed(singles):
    """Return an array of float32 as the float64 that their texts stand for, so that 0.1 does not become 0.10000000149.

    The reference is ``singles.astype(str).astype(float)``, which takes 50 times as long, and converts the unusual values here too.
    """
    doubles = singles.astype(FLOAT64, order="C")
    cdef Py_ssize_t index
    cdef double *values = <double *> memory_of(doubles, doubles.size * sizeof(double))
    cdef list unusual = []
    for index in range(doubles.size):
        # In this range a float32 has every integer, and its product with each power of ten that is needed is exact.
        if 0.001 <= values[index] < 1 << 24:
            values[index] = shortest_decimal(values[index])
        elif values[index] != 0:
            unusual.append(index)
    if unusual:
        doubles.flat[unusual] = singles.flat[unusual].astype(str).astype(FLOAT64)
    return doubles


cdef double shortest_decimal(double value) noexcept:
    """Return the number with the fewest decimals that rounds to the same float32."""
    cdef double scale = 1
    while <float> (rint(value * scale) / scale) != <float> value:
        scale *= 10
    return rint(value * scale) / scale


def columns_of(list rows not None, tuple headers not None):
    """Return a list of the rows' values for each header, or None unless each row is a dict with just these keys."""
    for row in rows:
        if type(row) is not dict or len(<dict> row) != len(headers):
            return None
    try:
        return [[(<dict> row)[header] for row in rows] for header in headers]
    except KeyError:
        return None


cdef Copied copy_list(list column, double *given_J, Py_ssize_t count) except? NOT_NUMBERS:
    """Copy a list of numbers. Types are compared exactly, so that a bool does not pass as an int."""
    cdef Py_ssize_t job
    cdef Copied copied = INTEGERS
    if len(column) != count:
        return NOT_NUMBERS
    try:
        for job in range(count):
            value = column[job]
            if type(value) is float or type(value) is FLOAT64:
                copied = FLOATS
            elif type(value) is not int and type(value) is not INT64:
                return NOT_NUMBERS
            given_J[job] = value
    except OverflowError:
        return NOT_NUMBERS
    return copied


cdef Copied copy_column(column, double *given_J, Py_ssize_t count) except? NOT_NUMBERS:
    """Copy an array of signed integers or float64."""
    cdef Py_buffer view
    cdef Py_ssize_t job
    cdef Cell cell
    cdef Copied copied = NOT_NUMBERS
    try:
        PyObject_GetBuffer(column, &view, PyBUF_RECORDS_RO)
    except ValueError:  # numpy exports no buffer for an array of dates
        return NOT_NUMBERS
    # A format of one letter is a native type, as in the module ``struct``.
    if view.ndim == 1 and view.shape[0] == count and view.format[0] and not view.format[1]:
        if view.format[0] == b"d":
            copied = FLOATS
        elif view.format[0] in b"bhilq":
            copied = INTEGERS
    for job in range(count if copied != NOT_NUMBERS else 0):
        if view.itemsize == 8:
            memcpy(&cell, <char *> view.buf + job * view.strides[0], 8)  # a column of a record array need not be aligned
            given_J[job] = cell.real if copied == FLOATS else cell.bits64
        else:
            memcpy(&cell, <char *> view.buf + job * view.strides[0], view.itemsize)
            given_J[job] = cell.bits32 if view.itemsize == 4 else cell.bits16 if view.itemsize == 2 else cell.bits8
    PyBuffer_Release(&view)
    return copied


cdef bint are_durations_odd(const double *duration_J, Py_ssize_t count) noexcept:
    """Return whether the durations suggest milliseconds, or a last row of totals."""
    cdef Py_ssize_t job
    cdef double total = 0
    cdef double last = duration_J[count - 1]
    cdef bint are_thousands = True
    for job in range(count):
        total += duration_J[job]
        if are_thousands and job < SAMPLED_JOBS:
            are_thousands = fmod(duration_J[job], 1000) == 0
    # A row of totals equals the sum of the other rows, and so is half of the sum of all.
    return are_thousands or not last or fabs(total - 2 * last) < 1e-6 * last


cdef int digits_of(int64_t number) noexcept:
    cdef int count = 1
    while number >= 10:
        number //= 10
        count += 1
    return count


def summarize(amounts, Py_ssize_t count):
    """Return whether the arrivals ascend, whether a job requests GPUs, and the core-hours and GPU-hours of jobs of one Pod.

    The hours are added as in ``Work.totals``.
    """
    cdef const int64_t *amount_FJ = <int64_t *> memory_of(amounts, FIELD_COUNT * count * sizeof(int64_t))
    cdef const int64_t *arrival_ns_J = amount_FJ + ARRIVAL * count
    cdef const int64_t *gpu_milli_J = amount_FJ + GPUS * count
    cdef Py_ssize_t job
    cdef double hours
    cdef double millicore_hours = 0
    cdef double gpu_milli_hours = 0
    cdef bint is_sorted = True
    cdef bint has_gpus = False
    for job in range(count):
        is_sorted &= not job or arrival_ns_J[job - 1] <= arrival_ns_J[job]
        has_gpus |= gpu_milli_J[job] != 0
        hours = amount_FJ[DURATION * count + job] / HOUR_NS
        millicore_hours += hours * amount_FJ[CPU * count + job]
        gpu_milli_hours += hours * gpu_milli_J[job]
    return is_sorted, has_gpus, millicore_hours / 1000, gpu_milli_hours / 1000
