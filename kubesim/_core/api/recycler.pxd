# Recycled deep copies. The .pyx file of the same name has the documentation.

cdef object copy_at(list kept, Py_ssize_t index, original)
cdef int replace_by_copies(list kept, list originals) except -1
cdef list aligned(list kept, list originals)
