# Declaration of ``Mask``: the nodes that the scheduler's filters allow for a Pod.
from libc.stdint cimport int64_t, uint8_t


cdef class Mask:
    cdef const uint8_t[::1] allowed_N  # one flag per row
    cdef public int64_t position       # for a mask that is kept up to date: how many entries of the table's log of node changes it reflects

    cdef inline bint allows(self, Py_ssize_t row) noexcept:
        return row < self.allowed_N.shape[0] and self.allowed_N[row]
