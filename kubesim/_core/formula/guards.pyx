"""``Guards``: check that all that a user's function has read from outside is still the same. This runs before each use of a formula.

As in a tracing JIT compiler, each read adds a guard: a kind, an owner, a key, and the value that was found there. Objects are compared by
identity, and guards in the order of their reads, so no code of the user's runs. For example, ``self.weight`` gives three: the class has the
usual ``__getattribute__``, it has no property "weight", and the instance has the same float under that name.
"""

cimport cython
from cpython.dict cimport PyDict_GetItem, PyDict_Next
from cpython.mem cimport PyMem_Free
from cpython.object cimport Py_TYPE, PyTypeObject
from cpython.sequence cimport PySequence_Fast_ITEMS
from libc.string cimport memcmp

from kubesim._core.batch.memory cimport reallocate

from itertools import chain

cdef extern from "Python.h":
    PyObject *_PyType_Lookup(PyTypeObject *, PyObject *)
    PyObject *PyFunction_GET_CODE(PyObject *)
    PyObject *PyCell_GET(PyObject *)
    object PyObject_CallNoArgs(PyObject *)
    object PyObject_GenericGetDict(object, void *)

cpdef enum:
    # These are found by ``look_up``:
    ITEM       # of a dict, such as a global variable
    OWN_ITEM   # of an instance's present ``__dict__``
    IN_CLASS   # what a class or its bases have under a name
    IN_TYPE    # the same for the class of an instance
    CODE       # of a function
    CELL       # its content
    # These are found by ``compute``:
    ATTRIBUTE  # a slot, or a function's defaults
    RESULT     # of a call without arguments
    ITEMS      # all items of a list, or all keys and values of a dict
    BYTES      # of an array, with its shape and type

ABSENT = object()
cdef object NOTHING = ABSENT


@cython.final
cdef class Guards:
    """A set of guards."""

    def __init__(self):
        self.entries = {}

    def __dealloc__(self):
        PyMem_Free(self.items)

    def assume(self, int kind, owner, key=None):
        """Add a guard with the present value, and return that value, or ABSENT."""
        cdef PyObject *found
        if kind < ATTRIBUTE:
            found = look_up(kind, owner, key)
            value = NOTHING if found == NULL else <object> found
        else:
            value = compute(kind, owner, key)
        self.add((kind, owner, key, value))
        return value

    cdef int add(self, tuple entry) except -1:
        kind, owner, key, value = entry
        if self.entries.setdefault((kind, id(owner), key), entry) is not entry:
            return 0
        cdef Py_ssize_t position = position_in(owner, key) if kind == ITEM else -1
        self.items = <Guard *> reallocate(self.items, (self.count + 1) * sizeof(Guard))
        self.items[self.count] = Guard(kind, <PyObject *> owner, <PyObject *> key, <PyObject *> value, position)
        if value is NOTHING:
            self.items[self.count].value = NULL
        self.count += 1

    cdef int extend(self, Guards others) except -1:
        for entry in others.entries.values():
            self.add(entry)

    cpdef bint hold(self) except -1:
        """Return whether all values are the same."""
        cdef Py_ssize_t number
        for number in range(self.count):
            if not holds(&self.items[number]):
                return False
        return True


cdef inline bint holds(const Guard *guard) except -1:
    if guard.position >= 0 and is_in_place(guard):
        return True
    if guard.kind < ATTRIBUTE:
        return look_up(guard.kind, <object> guard.owner, <object> guard.key) == guard.value
    if guard.kind == ITEMS:
        return has_items(<object> guard.owner, <tuple> guard.value)
    found = compute(guard.kind, <object> guard.owner, <object> guard.key)
    expected = NOTHING if guard.value == NULL else <object> guard.value
    return found is expected or (guard.kind != ATTRIBUTE and expected == found)


cdef Py_ssize_t position_in(mapping, key) noexcept:
    """Return the position from which ``PyDict_Next`` yields this very key, or -1."""
    cdef Py_ssize_t position = 0
    cdef PyObject *found
    while PyDict_Next(mapping, &position, &found, NULL):
        if <object> found is key:
            return position - 1
    return -1


cdef inline bint is_in_place(const Guard *guard) noexcept:
    """Return whether a dict has the same item at the same position, which is quicker to see than to look it up."""
    cdef Py_ssize_t position = guard.position
    cdef PyObject *key
    cdef PyObject *value
    return PyDict_Next(<object> guard.owner, &position, &key, &value) and key == guard.key and value == guard.value


cdef inline PyObject *look_up(int kind, owner, key) except? NULL:
    if kind == ITEM:
        return PyDict_GetItem(owner, key)
    if kind == CODE:
        return PyFunction_GET_CODE(<PyObject *> owner)
    if kind == CELL:
        return PyCell_GET(<PyObject *> owner)
    if kind == OWN_ITEM:
        return PyDict_GetItem(PyObject_GenericGetDict(owner, NULL), key)
    return _PyType_Lookup(<PyTypeObject *> owner if kind == IN_CLASS else Py_TYPE(owner), <PyObject *> key)


cdef inline object compute(int kind, owner, key):
    if kind == ATTRIBUTE:
        return getattr(owner, key, NOTHING)
    if kind == RESULT:
        return PyObject_CallNoArgs(<PyObject *> owner)
    if kind == BYTES:
        return owner.tobytes(), owner.shape, owner.dtype
    return tuple(owner if type(owner) is list else chain.from_iterable(owner.items()))


cdef bint has_items(container, tuple items) except -1:
    cdef Py_ssize_t number = 0
    cdef Py_ssize_t position = 0
    cdef PyObject *key
    cdef PyObject *value
    if type(container) is list:
        if len(<list> container) != len(items):
            return False
        return not items or not memcmp(PySequence_Fast_ITEMS(container), PySequence_Fast_ITEMS(items), len(items) * sizeof(PyObject *))
    if 2 * len(container) != len(items):
        return False
    while PyDict_Next(container, &position, &key, &value):
        if <object> key is not items[number] or <object> value is not items[number + 1]:
            return False
        number += 2
    return True
