# Timestamps as strings.
from libc.stdint cimport int64_t


cdef str text_of(int64_t time_ns)
cdef str micro_text_of(int64_t time_ns)
