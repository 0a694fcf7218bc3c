cdef bytes as_bytes(object text, str what)
cdef bytes as_key(object text)
cpdef tuple key_or_range(object key, object end, object prefix)
