"""Fast access to named tuples, whose constructors are Python functions."""

cdef extern from "Python.h":
    """
    static inline PyObject *kubesim_build_tuple(PyObject *cls, PyObject *items) {
        PyTypeObject *type = (PyTypeObject *)cls;
        PyObject *arguments, *copy;
        if (Py_REFCNT(items) == 1 && type->tp_base == &PyTuple_Type && !type->tp_dictoffset) {
            Py_SET_TYPE(items, (PyTypeObject *)Py_NewRef(cls));  /* as an assignment to __class__ does: the layouts are the same */
            return Py_NewRef(items);
        }
        if (!(arguments = PyTuple_Pack(1, items))) return NULL;
        copy = PyTuple_Type.tp_new(type, arguments, NULL);
        Py_DECREF(arguments);
        return copy;
    }
    """
    # Return an instance of the tuple class ``cls`` with exactly these items. ``items`` must be a new tuple, since it may become the result.
    object build "kubesim_build_tuple"(object cls, tuple items)


cdef inline tuple fields(object value):
    """Let a named tuple be unpacked like a plain one."""
    if not isinstance(value, tuple):
        raise TypeError(f"expected a named tuple, got {value!r}")
    return <tuple> value
