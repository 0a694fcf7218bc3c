"""Validates the requests of etcd's KV service, in the order of etcd's checks. The reference is tests/etcd/reference/executor.py.

Upstream: etcd ``server/etcdserver/api/v3rpc/key.go``.
"""

from kubesim._core.etcd.named_tuples cimport fields

from kubesim._core.etcd import errors
cdef object PutRequest, RangeRequest, TxnRequest  # faster than globals
from kubesim._core.etcd.kv_types import OPERATIONS_MAX, DeleteRequest, PutRequest, RangeRequest, TxnRequest

cdef frozenset SORT_ORDERS = frozenset(("NONE", "ASCEND", "DESCEND"))
cdef frozenset SORT_TARGETS = frozenset(("KEY", "VERSION", "CREATE", "MOD", "VALUE"))


cpdef validate(request, operations_max=OPERATIONS_MAX):
    """Validate a range, a put, a delete or a transaction. Raises KeyNotProvided, TooManyOperations, DuplicateKey and others."""
    check_operation(request, operations_max)
    if type(request) is TxnRequest:
        _, success, failure = fields(request)
        check_duplicates(success)
        check_duplicates(failure)


cpdef bint is_read_only(request) except -1:
    """Whether a request cannot write, in any branch. Then it need not go through the log."""
    if type(request) is not TxnRequest:
        return type(request) is RangeRequest
    _, success, failure = fields(request)
    return are_read_only(success) and are_read_only(failure)


cdef bint are_read_only(operations) except -1:
    for operation in operations:
        if not is_read_only(operation):
            return False
    return True


cdef inline require_key(request):
    """The key is the first field of a compare, a range, a put and a delete."""
    if not fields(request)[0]:
        raise errors.KeyNotProvided


cdef check_operation(request, Py_ssize_t operations_max):
    kind = type(request)
    if kind is TxnRequest:
        return check_txn(request, operations_max)
    if request is None:
        raise errors.KeyNotFound
    require_key(request)
    if kind is PutRequest:
        _, value, lease, ignore_value, ignore_lease = fields(request)
        if ignore_value and value:
            raise errors.ValueProvided
        if ignore_lease and lease:
            raise errors.LeaseProvided
    elif kind is RangeRequest and (request.sort_order not in SORT_ORDERS or request.sort_target not in SORT_TARGETS):
        raise errors.InvalidSortOption


cdef check_txn(request, Py_ssize_t operations_max):
    compares, success, failure = fields(request)
    cdef Py_ssize_t longest = max(len(compares), len(success), len(failure))
    if longest > operations_max:
        raise errors.TooManyOperations
    for compare in compares:
        require_key(compare)
    for operation in success:
        check_operation(operation, operations_max - longest)
    for operation in failure:
        check_operation(operation, operations_max - longest)


cdef check_duplicates(operations):
    if len(operations) > 1 or (operations and type(operations[0]) is TxnRequest):
        written_keys(operations)


cdef tuple written_keys(operations):
    """Return the keys that a branch puts, and its deletes. Raises DuplicateKey if a key is put twice, or also deleted."""
    cdef set puts = set()
    cdef list deletes = [operation for operation in operations if type(operation) is DeleteRequest]
    for operation in operations:
        if type(operation) is TxnRequest:
            success_puts, success_deletes = written_keys(operation.success)
            failure_puts, failure_deletes = written_keys(operation.failure)
            for key in success_puts | failure_puts:
                add_put(puts, key, deletes)
            deletes += success_deletes + failure_deletes
    for operation in operations:
        if type(operation) is PutRequest:
            add_put(puts, operation.key, deletes)
    return puts, deletes


cdef add_put(set puts, key, list deletes):
    if key in puts:
        raise errors.DuplicateKey
    for start, range_end in deletes:
        # As in etcd's check, an open ``range_end`` is compared literally, and so covers nothing.
        is_covered = start <= key < range_end if range_end else key == start
        if is_covered:
            raise errors.DuplicateKey
    puts.add(key)
