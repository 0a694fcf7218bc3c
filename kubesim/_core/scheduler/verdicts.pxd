# Declaration of ``Mask``, the rows (nodes) of the node table that a Pod's filters allow.
from libc.stdint cimport int64_t, uint8_t


cdef class Mask:
    cdef const uint8_t[::1] allowed_N
    cdef public int64_t position  # the position in the table's log of node changes up to which the mask is current, if it tracks that log

    cdef inline bint allows(self, Py_ssize_t row) noexcept:
        return row < self.allowed_N.shape[0] and self.allowed_N[row]
