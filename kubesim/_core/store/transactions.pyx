"""The conditions of a transaction, and the execution of a ``Store``'s transactions on single keys.

``etcd/txn.py`` executes every transaction and is the reference. Its validation, requests and responses cost ten times as much as the write.
"""

cimport cython
from cpython.object cimport Py_EQ, Py_GE, Py_GT, Py_LE, Py_LT, Py_NE, PyObject_GenericSetAttr, PyObject_RichCompareBool

from kubesim._core.store.records cimport KeyValue, value_of
from kubesim._core.store.revision_store cimport RevisionStore

from numbers import Integral

from kubesim._core.store.plain_calls import to_bytes

cdef enum:  # the targets of a comparison, in the order of TARGETS
    VALUE, VERSION, CREATE, MOD, LEASE

TARGETS = ("VALUE", "VERSION", "CREATE", "MOD", "LEASE")
cdef dict TARGET_NUMBERS = {name: number for number, name in enumerate(TARGETS)}
cdef dict RELATIONS = {Py_EQ: "EQUAL", Py_NE: "NOT_EQUAL", Py_LT: "LESS", Py_GT: "GREATER"}
cdef object new_object = object.__new__


@cython.final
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
            return new_condition(self, relation, to_bytes(operand, "value"))
        if not is_integer:
            raise TypeError(f"a version, revision or lease is compared with {operand!r}; expected an integer")
        return new_condition(self, relation, operand)


@cython.final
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

    def as_compare(self):
        """Return the fields of etcd's ``Compare``."""
        return self.field.key, TARGETS[self.field.target], RELATIONS[self.relation], self.operand, self.field.range_end

    cdef bint holds(self, RevisionStore store) except -1:
        cdef KeyValue record = live_record(store, self.field.key)
        cdef int target = self.field.target
        if record is None:  # a missing key has no value, and its version, revisions and lease are 0
            return target != VALUE and PyObject_RichCompareBool(0, self.operand, self.relation)
        if target == VALUE:
            return PyObject_RichCompareBool(value_of(record), self.operand, self.relation)
        if target == VERSION:
            number = record.version
        elif target == CREATE:
            number = record.create_revision
        else:
            number = record.mod_revision if target == MOD else record.lease
        return PyObject_RichCompareBool(number, self.operand, self.relation)


cdef Condition new_condition(Field field, int relation, object operand):
    cdef Condition condition = Condition.__new__(Condition)
    condition.field = field
    condition.relation = relation
    condition.operand = operand
    return condition


cdef inline KeyValue live_record(RevisionStore store, bytes key):
    cdef KeyValue record = store.newest_record(key)
    return None if record is None or record.version == 0 else record


cdef inline tuple as_tuple(object given):
    """Return a list or a tuple as a tuple, and anything else as its only item, so that an iterator is not consumed."""
    if type(given) is tuple:
        return <tuple> given
    return tuple(given) if type(given) is list else (given,)


@cython.final
cdef class SingleKeyTransactions:
    """Executes the transactions whose conditions and operations each name one key, and that etcd would not refuse.

    The classes of the operations and of the result are arguments, since they are defined above this layer.
    """

    cdef RevisionStore store
    cdef object state
    cdef Py_ssize_t items_max
    cdef object put_class, get_class, delete_class, result_class

    def __init__(self, state, Py_ssize_t items_max, put_class, get_class, delete_class, result_class):
        self.store = state.store
        self.state = state
        self.items_max = items_max
        self.put_class, self.get_class, self.delete_class, self.result_class = put_class, get_class, delete_class, result_class

    def execute(self, compare, success, failure):
        """Return the result; or None, with nothing changed, for any other transaction."""
        cdef tuple conditions = as_tuple(compare), on_success = as_tuple(success), on_failure = as_tuple(failure)
        if not (self.can_evaluate(conditions) and self.can_apply(on_success) and self.can_apply(on_failure)):
            return None
        cdef bint succeeded = True
        for condition in conditions:
            succeeded = succeeded and (<Condition> condition).holds(self.store)
        cdef list results = []
        self.store.begin()
        for operation in on_success if succeeded else on_failure:
            results.append(self.apply(operation))
        revision = self.store.commit()
        result = new_object(self.result_class)  # a frozen dataclass, whose constructor is slow
        PyObject_GenericSetAttr(result, "succeeded", succeeded)
        PyObject_GenericSetAttr(result, "revision", revision)
        PyObject_GenericSetAttr(result, "results", results)
        return result

    cdef bint can_evaluate(self, tuple conditions) except -1:
        for condition in conditions:
            if type(condition) is not Condition or (<Condition> condition).field.range_end is not None:
                return False
        return len(conditions) <= self.items_max

    cdef bint can_apply(self, tuple operations) except -1:
        cdef set written = set() if len(operations) > 1 else None
        for operation in operations:
            if not self.is_simple(operation):
                return False
            if written is not None and type(operation) is not self.get_class:
                if operation.request.key in written:
                    return False
                written.add(operation.request.key)
        return len(operations) <= self.items_max

    cdef bint is_simple(self, object operation) except -1:
        if type(operation) is self.put_class:
            lease = operation.request.lease
            return not lease or lease in self.state.leases
        if type(operation) is self.get_class:
            return not operation.request.revision
        return type(operation) is self.delete_class and operation.request.range_end is None

    cdef object apply(self, object operation):
        request = operation.request
        if type(operation) is self.get_class:
            return live_record(self.store, request.key)
        if type(operation) is self.delete_class:
            return 1 if self.store.delete(request.key) else 0
        if request.lease:
            return self.state.put(request.key, request.value, request.lease)
        return self.store.put(request.key, request.value)
