"""Ranges, puts, deletes and transactions in plain Python: the reference of ``_core/etcd/validation.pyx`` and ``executor.pyx``."""

from collections.abc import Callable
from typing import Any, NamedTuple

from kubesim._core.etcd.kv_types import (
    OPERATIONS_MAX,
    Compare,
    DeleteRequest,
    DeleteResponse,
    Operation,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    Response,
    TxnRequest,
    TxnResponse,
)
from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import Compacted, FutureRevision, RevisionStore
from kubesim.etcd.errors import (
    DuplicateKey,
    InvalidSortOption,
    KeyNotFound,
    KeyNotProvided,
    LeaseNotFound,
    LeaseProvided,
    TooManyOperations,
    ValueProvided,
)
from kubesim.etcd.state import State

ORDERS = ("NONE", "ASCEND", "DESCEND")
SORT_KEYS: dict[str, Callable[[KeyValue], Any]] = {
    "KEY": lambda record: record.key,
    "VERSION": lambda record: record.version,
    "CREATE": lambda record: record.create_revision,
    "MOD": lambda record: record.mod_revision,
    "VALUE": lambda record: record.value,
}


# -- validation


def check_range(request: RangeRequest) -> None:
    """Validate a range request. Raises KeyNotProvided, InvalidSortOption."""
    if not request.key:
        raise KeyNotProvided
    if request.sort_order not in ORDERS or request.sort_target not in SORT_KEYS:
        raise InvalidSortOption


def check_put(request: PutRequest) -> None:
    """Validate a put request. Raises KeyNotProvided, ValueProvided, LeaseProvided."""
    if not request.key:
        raise KeyNotProvided
    if request.ignore_value and request.value:
        raise ValueProvided
    if request.ignore_lease and request.lease:
        raise LeaseProvided


def check_delete(request: DeleteRequest) -> None:
    """Validate a delete request. Raises KeyNotProvided."""
    if not request.key:
        raise KeyNotProvided


# -- execution


def execute_range(state: State, request: RangeRequest) -> RangeResponse:
    """Execute a range request. Raises Compacted, FutureRevision.

    With a sort order or a filter, the whole range is read. With a sort target but no order, only ``limit`` + 1 keys are read and sorted, as
    in etcd.
    """
    order, target = request.sort_order, request.sort_target
    limit = max(request.limit, 0)
    has_filter = any((request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision))
    needs_sort = target != "KEY" or order == "DESCEND"
    if order != "NONE" or has_filter or not limit:
        store_limit = 0  # no limit
    else:
        store_limit = min(limit + 1, 2**63 - 1) if needs_sort else limit
    found = state.store.range(request.key, request.range_end, request.revision, store_limit, request.count_only)
    needs_postprocessing = needs_sort or has_filter or store_limit < limit  # the last: the store has not applied the limit
    if request.count_only or not needs_postprocessing:
        return RangeResponse(found.kvs, found.count, found.more, found.revision)
    kvs = [record for record in found.kvs if _passes_filters(record, request)] if has_filter else found.kvs
    if needs_sort:
        kvs = sorted(kvs, key=SORT_KEYS[target], reverse=order == "DESCEND")
    has_more = 0 < limit < len(kvs)
    return RangeResponse(kvs[:limit] if limit else kvs, found.count, has_more, found.revision)


def _passes_filters(record: KeyValue, request: RangeRequest) -> bool:
    return (
        request.min_mod_revision <= record.mod_revision
        and request.min_create_revision <= record.create_revision
        and (not request.max_mod_revision or record.mod_revision <= request.max_mod_revision)
        and (not request.max_create_revision or record.create_revision <= request.max_create_revision)
    )


def require_key(state: State, request: PutRequest) -> None:
    """Raise KeyNotFound if a put with ``ignore_value`` or ``ignore_lease`` names a missing key."""
    if (request.ignore_value or request.ignore_lease) and state.store.get(request.key) is None:
        raise KeyNotFound


def require_lease(state: State, request: PutRequest) -> None:
    """Raise LeaseNotFound if a put names an unknown lease."""
    if request.lease and request.lease not in state.leases:
        raise LeaseNotFound


def execute_put(state: State, request: PutRequest) -> PutResponse:
    """Write one key. Raises LeaseNotFound before KeyNotFound."""
    require_lease(state, request)
    require_key(state, request)
    return _put(state, request)


def _put(state: State, request: PutRequest) -> PutResponse:
    previous = state.store.get(request.key)
    value, lease = request.value, request.lease
    if previous is not None:
        value = previous.value if request.ignore_value else value
        lease = previous.lease if request.ignore_lease else lease
    return PutResponse(state.put(request.key, value, lease), previous)


def execute_delete(state: State, request: DeleteRequest) -> DeleteResponse:
    """Delete a range. There is a new revision only if a key was deleted."""
    result = state.store.delete_range(request.key, request.range_end)
    return DeleteResponse(result.revision, result.deleted, result.previous)


class Branch(NamedTuple):
    """The branch that a transaction takes. ``nested`` has the branches that the transactions among its operations take, in order."""

    succeeded: bool
    operations: tuple[Operation, ...]
    nested: "tuple[Branch, ...]"


# -- validation of transactions


def check_txn(request: TxnRequest, operations_max: int = OPERATIONS_MAX) -> None:
    """Validate a transaction, in the order of etcd's checks. Raises TooManyOperations, KeyNotProvided, DuplicateKey and others."""
    _check_operations(request, operations_max)
    # These two calls only check for duplicate keys.
    _written_keys(request.success)
    _written_keys(request.failure)


def _check_operations(request: TxnRequest, operations_max: int) -> None:
    longest = max(len(request.compares), len(request.success), len(request.failure))
    if longest > operations_max:
        raise TooManyOperations
    if not all(compare.key for compare in request.compares):
        raise KeyNotProvided
    for operation in request.success + request.failure:
        match operation:
            case RangeRequest():
                check_range(operation)
            case PutRequest():
                check_put(operation)
            case DeleteRequest():
                check_delete(operation)
            case TxnRequest():
                _check_operations(operation, operations_max - longest)
            case _:
                raise KeyNotFound


def _written_keys(operations: tuple[Operation, ...]) -> tuple[set[bytes], list[DeleteRequest]]:
    """Return the keys that a branch puts and the ranges that it deletes. Raises DuplicateKey if a key is put twice, or also deleted."""
    puts: set[bytes] = set()
    deletes = [operation for operation in operations if isinstance(operation, DeleteRequest)]
    for operation in operations:
        if isinstance(operation, TxnRequest):
            success_puts, success_deletes = _written_keys(operation.success)
            failure_puts, failure_deletes = _written_keys(operation.failure)
            _add_puts(puts, success_puts | failure_puts, deletes)
            deletes += success_deletes + failure_deletes
    for operation in operations:
        if isinstance(operation, PutRequest):
            _add_puts(puts, {operation.key}, deletes)
    return puts, deletes


def _add_puts(puts: set[bytes], new_keys: set[bytes], deletes: list[DeleteRequest]) -> None:
    if puts & new_keys or any(_covers(delete, key) for key in new_keys for delete in deletes):
        raise DuplicateKey
    puts |= new_keys


def _covers(delete: DeleteRequest, key: bytes) -> bool:
    """Whether a delete covers a key. As in etcd's check, a ``range_end`` of ``\\0`` is compared literally, and so covers nothing."""
    if not delete.range_end:
        return key == delete.key
    return delete.key <= key < delete.range_end


# -- execution of transactions


def execute_txn(state: State, request: TxnRequest) -> TxnResponse:
    """Execute a transaction that has passed ``check_txn``. After an error the state is unchanged.

    Raises Compacted, FutureRevision, KeyNotFound, LeaseNotFound.
    """
    branch = _choose_branch(state.store, request)
    _check_branch(state, branch)
    state.store.begin()
    responses = _apply_branch(state, branch)
    return TxnResponse(state.store.commit(), branch.succeeded, responses)


def _choose_branch(store: RevisionStore, request: TxnRequest) -> Branch:
    succeeded = all(_evaluate(store, compare) for compare in request.compares)
    operations = request.success if succeeded else request.failure
    return Branch(succeeded, operations, tuple(_choose_branch(store, nested) for nested in operations if isinstance(nested, TxnRequest)))


def _evaluate(store: RevisionStore, compare: Compare) -> bool:
    """Whether a compare is true for every key in its range. A range without keys is treated like a missing key."""
    records = store.range(compare.key, compare.range_end).kvs
    if not records:  # a missing key has no value, and its version, revisions and lease are 0
        return compare.target != "VALUE" and _satisfies(0, compare)
    return all(_satisfies(_target_value(record, compare), compare) for record in records)


def _target_value(record: KeyValue, compare: Compare) -> Any:
    match compare.target:
        case "VERSION":
            return record.version
        case "CREATE":
            return record.create_revision
        case "MOD":
            return record.mod_revision
        case "LEASE":
            return record.lease
        case "VALUE":
            return record.value
    return compare.operand  # an unknown target compares as equal


def _satisfies(actual: Any, compare: Compare) -> bool:
    match compare.result:
        case "EQUAL":
            return actual == compare.operand
        case "NOT_EQUAL":
            return actual != compare.operand
        case "GREATER":
            return actual > compare.operand
        case "LESS":
            return actual < compare.operand
    return True


def _check_branch(state: State, branch: Branch) -> None:
    """Check the chosen operations against the state before the transaction. Here a negative revision does not mean "now"."""
    store = state.store
    nested = iter(branch.nested)
    for operation in branch.operations:
        match operation:
            case RangeRequest():
                if operation.revision > store.revision:
                    raise FutureRevision(operation.revision, store.revision)
                if operation.revision and operation.revision < store.compact_revision:
                    raise Compacted(operation.revision, store.compact_revision)
            case PutRequest():
                require_lease(state, operation)
                require_key(state, operation)
            case TxnRequest():
                _check_branch(state, next(nested))


def _apply_branch(state: State, branch: Branch) -> list[Response]:
    nested = iter(branch.nested)
    responses: list[Response] = []
    for operation in branch.operations:
        match operation:
            case RangeRequest():
                responses.append(execute_range(state, operation))
            case PutRequest():
                responses.append(_put(state, operation))
            case DeleteRequest():
                responses.append(execute_delete(state, operation))
            case TxnRequest():
                inner = next(nested)
                responses.append(TxnResponse(revision=0, succeeded=inner.succeeded, responses=_apply_branch(state, inner)))
    return responses
