"""Join columns into the rows of a CSV file, without creating an object for each cell.

A column is either a JSON array of numbers, or a list with the text of each cell. For example, ``b"[1.5,null]"`` and ``["a", "b"]`` become
the rows ``1.5,a`` and ``,b``. The reference implementation is in tests/results/test_csv_files.py.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from cpython.unicode cimport PyUnicode_AsUTF8AndSize
from libc.string cimport memcpy

cdef enum:
    ROW_EXTRA_BYTES = 3  # besides a separator for each cell: the line feed, and the quotes of an empty row


def cell_texts(values, text_of):
    """Return the text of each value's cell. A string that needs no quotes or escapes is its own text; ``text_of`` converts the others."""
    return [value if type(value) is str and is_plain(value) else text_of(value) for value in values]


cdef bint is_plain(str text) except -1:
    """Return whether a string can be a cell as it is, without quotes or escapes."""
    cdef Py_UCS4 character
    for character in text:
        if character in ',"\n\r':
            return False
    if not text:
        return True
    # These may begin a spreadsheet's formula.
    character = text[0]
    return character not in " =+-@\t\uff1d\uff0b\uff0d\uff20"


@cython.overflowcheck(False)  # Cython would pass the pointers to a check of integers, which gcc 14 refuses
def join_rows(list columns not None, Py_ssize_t row_count):
    """Return the rows in UTF-8. Raises ValueError if a column has fewer cells than ``row_count``."""
    if not columns or row_count <= 0:
        return b""
    cdef bytes rows = PyBytes_FromStringAndSize(NULL, size_max(columns, row_count))
    cdef char *start = PyBytes_AS_STRING(rows)
    cdef char *end = start
    cdef Py_ssize_t index, row
    # For each column of numbers, the bracket or the comma before its next number. NULL for a column of texts.
    cdef const char **cursors = <const char **> PyMem_Calloc(len(columns), sizeof(char *))
    if cursors == NULL:
        raise MemoryError
    try:
        for index in range(len(columns)):
            if type(columns[index]) is bytes:
                cursors[index] = PyBytes_AS_STRING(columns[index])
        for row in range(row_count):
            end = write_row(end, columns, cursors, row)
    finally:
        PyMem_Free(cursors)
    return memoryview(rows)[: end - start]


cdef Py_ssize_t size_max(list columns, Py_ssize_t row_count) except -1:
    """Check the columns, and return how many bytes the rows can take."""
    cdef Py_ssize_t size = row_count * (len(columns) + ROW_EXTRA_BYTES)
    cdef Py_ssize_t length
    for column in columns:
        if type(column) is bytes and column.endswith(b"]"):
            size += len(column)
        elif type(column) is list and len(column) >= row_count:
            for text in <list> column:
                PyUnicode_AsUTF8AndSize(text, &length)
                size += length
        else:
            raise ValueError(f"a column is neither a JSON array nor a list of {row_count} cells")
    return size


cdef char *write_row(char *start, list columns, const char **cursors, Py_ssize_t row) except NULL:
    """Write one row at ``start``, and return its end."""
    cdef char *end = start
    cdef const char *text
    cdef Py_ssize_t index, length
    for index in range(len(columns)):
        if index:
            end[0] = b","
            end += 1
        if cursors[index] != NULL:
            end = write_number(end, &cursors[index])
        else:
            text = PyUnicode_AsUTF8AndSize((<list> columns[index])[row], &length)
            memcpy(end, text, length)
            end += length
    # A single empty cell is quoted, so that its row is not a blank line.
    if end == start:
        memcpy(end, b'""', 2)
        end += 2
    memcpy(end, b"\r\n", 2)
    return end + 2


cdef inline char *write_number(char *start, const char **cursor) except NULL:
    """Copy the number after ``cursor`` to ``start``, move the cursor on, and return the end of the cell."""
    if cursor[0][0] == b"]":
        raise ValueError("a column has fewer numbers than there are rows")
    cdef const char *number = cursor[0] + 1
    cdef Py_ssize_t length = 0
    while number[length] not in b",]":
        start[length] = number[length]
        length += 1
    cursor[0] = number + length
    # JSON has null for a missing number, whose cell stays empty.
    return start if number[0] == b"n" else start + length
