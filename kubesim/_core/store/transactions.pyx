"""The conditions of a transaction as users write them, and its translation to a request and back."""

cimport cython
from cpython.object cimport Py_GE, Py_GT, Py_LE, Py_LT, PyObject_GenericSetAttr, PyObject_TypeCheck, PyTypeObject

from kubesim._core.etcd.executor cimport execute_kv
from kubesim._core.etcd.named_tuples cimport build, fields
from kubesim._core.etcd.validation cimport validate
from kubesim._core.store.plain_calls cimport as_bytes, as_key, key_or_range

from numbers import Integral

cdef object Compare, PutRequest, PutResponse, TxnRequest  # faster than globals
from kubesim._core.etcd.kv_types import Compare, PutRequest, PutResponse, TxnRequest

cdef extern from "Python.h":
    object PyType_GenericAlloc(PyTypeObject* cls, Py_ssize_t item_count)

cdef enum:  # the targets of a comparison, in the order of TARGETS
    VALUE, VERSION, CREATE, MOD, LEASE

cdef tuple TARGETS = ("VALUE", "VERSION", "CREATE", "MOD", "LEASE")
cdef dict TARGET_NUMBERS = {name: number for number, name in enumerate(TARGETS)}
cdef tuple RELATIONS = ("LESS", None, "EQUAL", "NOT_EQUAL", "GREATER")  # by Python's number of the operator


@cython.embedsignature(False)  # the docstring has it in the form that ``inspect`` reads
cdef class Selection:
    "Selection(key=None, end=None, *, prefix=None)\n--\n\nThe base of ``Key``, which saves the frame of a constructor in Python."

    cdef tuple span  # etcd's (key, range_end)

    def __init__(self, key=None, end=None, *, prefix=None):
        self.span = key_or_range(key, end, prefix)

    def __reduce__(self):
        return type(self), self.span

    def _field(self, target, /):
        cdef Field field = Field.__new__(Field)
        field.key, field.range_end = self.span
        field.target = TARGET_NUMBERS[target]
        return field


@cython.final
@cython.freelist(4)
cdef class Field:
    """A field of a key, or of each key of a range. Comparing it gives a ``Condition``."""

    cdef bytes key
    cdef bytes range_end
    cdef int target

    def __init__(self, tuple selection not None, str target not None):
        self.key, self.range_end = selection
        self.target = TARGET_NUMBERS[target]

    def __reduce__(self):
        return Field, ((self.key, self.range_end), TARGETS[self.target])

    def __richcmp__(self, operand, int relation):
        cdef bint is_integer = type(operand) is int or (self.target != VALUE and isinstance(operand, Integral))
        if relation == Py_LE or relation == Py_GE:  # etcd has neither
            if self.target == VALUE or not is_integer:
                raise TypeError("<= and >= compare a version, revision or lease with an integer; values have ==, !=, < and >")
            return new_condition(self, Py_LT, operand + 1) if relation == Py_LE else new_condition(self, Py_GT, operand - 1)
        if self.target == VALUE:
            return new_condition(self, relation, as_bytes(operand, "value"))
        if not is_integer:
            raise TypeError(f"a version, revision or lease is compared with {operand!r}; expected an integer")
        return new_condition(self, relation, operand)


@cython.final
@cython.freelist(4)
cdef class Condition:
    """A comparison such as ``Key("a").version == 0``. Only a transaction can evaluate it."""

    cdef Field field
    cdef int relation
    cdef object operand

    def __init__(self, Field field not None, int relation, operand):
        self.field = field
        self.relation = relation
        self.operand = operand

    def __reduce__(self):
        return Condition, (self.field, self.relation, self.operand)

    def __repr__(self):
        return f"Condition{self.as_compare()!r}"

    def __bool__(self):
        raise TypeError("a condition has no truth value; pass several to txn as a list, without `and`, `or` or chained comparisons")

    @cython.boundscheck(True)
    cpdef tuple as_compare(self):
        """Return the fields of etcd's ``Compare``."""
        return self.field.key, TARGETS[self.field.target], RELATIONS[self.relation], self.operand, self.field.range_end


cdef Condition new_condition(Field field, int relation, object operand):
    cdef Condition condition = Condition.__new__(Condition)
    condition.field = field
    condition.relation = relation
    condition.operand = operand
    return condition


def put_request(key, value, lease):
    """Return the ``PutRequest`` for a user's key and value."""
    return build(PutRequest, (as_key(key), as_bytes(value, "value"), lease, False, False))


def transact(state, operation_class, result_class, compare, success, failure):
    """Run a user's transaction on a local state."""
    request, success, failure = prepare(operation_class, compare, success, failure)
    validate(request)
    return result_of(result_class, execute_kv(state, request), success, failure)


cdef tuple checked_items(str argument, given, type kind, str expected):
    """Return one item, or an iterable of items, as a tuple. Raises TypeError, naming ``argument``, unless each is a ``kind``."""
    if given is ():
        return ()
    if PyObject_TypeCheck(given, <PyTypeObject*> kind):
        return (given,)
    cdef tuple items = tuple(given) if type(given) is tuple or hasattr(given, "__iter__") else (given,)
    for item in items:
        if not isinstance(item, kind):
            raise TypeError(f"{argument} has {item!r}; expected {expected}")
    return items


cpdef tuple prepare(operation_class, compare, success, failure):
    """Return the ``TxnRequest`` for a user's arguments, and the operations of its two branches. Raises TypeError."""
    conditions = checked_items("compare", compare, Condition, 'a condition such as Key("a").version == 0')
    success = checked_items("success", success, operation_class, "Put, Get, Range, Delete or Txn")
    failure = checked_items("failure", failure, operation_class, "Put, Get, Range, Delete or Txn")
    return build(TxnRequest, (mapped(compare_of, conditions), mapped(request_of, success), mapped(request_of, failure))), success, failure


cdef compare_of(condition):
    return build(Compare, (<Condition?> condition).as_compare())


cdef request_of(operation):
    return operation.request


cdef inline tuple mapped(object (*function)(object), tuple items):
    if len(items) == 1:
        return (function(items[0]),)
    return tuple([function(item) for item in items]) if items else ()


cdef inline operation_result(operation, response):
    """A put's result is its revision. Calling ``Put.result`` for that would cost as much as the write."""
    return fields(response)[0] if type(response) is PutResponse else operation.result(response)


cpdef result_of(type result_class, response, success, failure):
    """Turn a ``TxnResponse`` into a ``result_class``, with the result of each operation of the branch that ran."""
    revision, succeeded, responses = fields(response)
    cdef Py_ssize_t i
    operations = success if succeeded else failure
    results = [operation_result(operations[i], each) for i, each in enumerate(responses)]
    result = PyType_GenericAlloc(<PyTypeObject*> result_class, 0)  # a frozen dataclass, whose constructor is slow
    PyObject_GenericSetAttr(result, "succeeded", succeeded)
    PyObject_GenericSetAttr(result, "revision", revision)
    PyObject_GenericSetAttr(result, "results", results)
    return result
