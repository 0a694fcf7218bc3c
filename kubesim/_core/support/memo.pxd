# A cache by object identity.

cdef class IdentityMemo:
    cdef object __weakref__
    cdef object function
    cdef Py_ssize_t size_max
    # By address: the result, and the object, which is thus kept alive. Pairs would be more objects for the garbage collector.
    cdef dict results, objects
