# Access to a small array for one call. A typed memoryview costs several times as much.
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer


cdef inline void *memory_of(array, Py_ssize_t size) except? NULL:
    """Return the ``size`` bytes of a contiguous array that the caller keeps alive."""
    cdef Py_buffer view
    PyObject_GetBuffer(array, &view, PyBUF_SIMPLE)
    cdef void *address = view.buf
    cdef Py_ssize_t found = view.len
    PyBuffer_Release(&view)
    if found != size:
        raise ValueError(f"the array has {found} bytes; expected {size}")
    return address
