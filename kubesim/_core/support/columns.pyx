"""Split and convert the regular parts of a CSV file, which are nearly all of a large trace.

Each function returns None for input that is not regular. The references are the ``csv`` module and ``float``.
"""

from cpython.mem cimport PyMem_Calloc, PyMem_Free
from cpython.unicode cimport PyUnicode_1BYTE_DATA, PyUnicode_FindChar, PyUnicode_New
from libc.math cimport NAN
from libc.stdint cimport int64_t

import numpy as np

cdef enum:
    DIGITS_MAX = 15  # the digits and the power of ten are then exact, so their quotient is rounded correctly
    ASCII_MAX = 127


def skip_lines(str text not None, Py_ssize_t start, Py_ssize_t count):
    """The position after ``count`` lines from ``start`` on, or the end of the text, and how many lines there were."""
    cdef Py_ssize_t found = 0, size = len(text)
    while found < count and 0 <= start < size:
        start = PyUnicode_FindChar(text, "\n", start, size, 1) + 1 or size
        found += 1
    return start, found


def split_columns(str lines not None, Py_UCS4 separator):
    """Each column's cells without leading spaces, joined by NUL.

    Regular lines are ASCII without quotes, NUL or CR, and have equally many cells, at least two.
    """
    if not lines.endswith("\n"):
        lines += "\n"
    cdef Py_ssize_t width = lines.count(separator, 0, lines.find("\n")) + 1
    if width < 2 or separator == " " or not lines.isascii() or '"' in lines or "\0" in lines or "\r" in lines:
        return None
    cdef Py_ssize_t *sizes = <Py_ssize_t *> PyMem_Calloc(width, sizeof(Py_ssize_t))
    cdef char **outputs = <char **> PyMem_Calloc(width, sizeof(char *))
    try:
        if not sizes or not outputs:
            raise MemoryError()
        if not walk(lines, separator, width, sizes, NULL):
            return None
        columns = [PyUnicode_New(sizes[column] - 1, ASCII_MAX) for column in range(width)]
        for column in range(width):
            outputs[column] = <char *> PyUnicode_1BYTE_DATA(columns[column])
        walk(lines, separator, width, sizes, outputs)  # the NUL after the last cell is the string's terminator
        return columns
    finally:
        PyMem_Free(sizes)
        PyMem_Free(outputs)


cdef inline bint walk(str lines, char separator, Py_ssize_t width, Py_ssize_t *sizes, char **outputs) noexcept:
    """Add up the size of each column, or else copy its cells to ``outputs``. False if a line has another width."""
    cdef const char *at = <const char *> PyUnicode_1BYTE_DATA(lines)
    cdef const char *end = at + len(lines)
    cdef const char *first
    cdef Py_ssize_t column = 0
    while at < end:
        while at[0] == b" ":
            at += 1
        first = at
        while at[0] != separator and at[0] != b"\n":
            if outputs:
                outputs[column][at - first] = at[0]
            at += 1
        if outputs:
            outputs[column][at - first] = 0
            outputs[column] += at - first + 1
        else:
            sizes[column] += at - first + 1
        if (at[0] == b"\n") != (column == width - 1):
            return False
        column = 0 if at[0] == b"\n" else column + 1
        at += 1
    return True


def decimals(str cells not None):
    """Cells that are joined by NUL, as floats. A regular one is empty (NaN), or has up to 15 digits, a point and a minus sign."""
    if not cells.isascii():
        return None
    array = np.empty(cells.count("\0") + 1)
    cdef double[::1] numbers = array
    cdef const char *at = <const char *> PyUnicode_1BYTE_DATA(cells)
    cdef Py_ssize_t index
    for index in range(numbers.shape[0]):
        at = read_decimal(at, &numbers[index])
        if not at:
            return None
    return array


cdef inline const char *read_decimal(const char *at, double *number) noexcept:
    """Read up to a NUL and return what follows it; NULL if that is no regular cell."""
    cdef int64_t digits = 0, scale = 1
    cdef int digit_count = 0
    cdef bint has_point = False, is_negative = at[0] == b"-"
    if not at[0]:
        number[0] = NAN
        return at + 1
    at += is_negative
    while at[0]:
        if b"0" <= at[0] <= b"9" and digit_count < DIGITS_MAX:
            digits, digit_count = 10 * digits + (at[0] - <char> b"0"), digit_count + 1
            scale *= 10 if has_point else 1
        elif at[0] == b"." and not has_point:
            has_point = True
        else:
            return NULL
        at += 1
    number[0] = (-<double> digits if is_negative else <double> digits) / <double> scale
    return at + 1 if digit_count else NULL
