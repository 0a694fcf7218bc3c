"""Fast access to named tuples, whose constructors are Python functions."""

cdef extern from "Python.h":
    object tuple_new "PyTuple_Type.tp_new"(void* cls, tuple arguments, void* keywords)


cdef inline object build(object cls, tuple items):
    """Return an instance of the tuple class ``cls`` with exactly these items."""
    return tuple_new(<void*> cls, (items,), NULL)


cdef inline tuple fields(object value):
    """Let a named tuple be unpacked like a plain one."""
    if not isinstance(value, tuple):
        raise TypeError(f"expected a named tuple, got {value!r}")
    return <tuple> value
