# Format nanoseconds since the Unix epoch as RFC 3339 strings, with whole seconds (metav1.Time) or microseconds (metav1.MicroTime).
from libc.stdint cimport int64_t


cdef str rfc3339(int64_t time_ns)
cdef str rfc3339_micro(int64_t time_ns)
