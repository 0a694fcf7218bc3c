"""Validates and executes etcd's transactions. A transaction evaluates its compares, then runs one of two branches as a single revision.

All compares, including those of nested transactions, see the state before the transaction. So the branches are chosen first, then their
operations are checked against that state, and only then is anything written.

Upstream: etcd ``server/etcdserver/txn/txn.go`` and ``api/v3rpc/key.go`` (limits, duplicate keys).
"""

from typing import Any, NamedTuple, Union

from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import Compacted, FutureRevision, RevisionStore
from kubesim.etcd.errors import DuplicateKey, KeyNotFound, KeyNotProvided, TooManyOperations
from kubesim.etcd.kv import (
    DeleteRequest,
    DeleteResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    check_delete,
    check_put,
    check_range,
    execute_delete,
    execute_put,
    execute_range,
    require_key,
    require_lease,
)
from kubesim.etcd.state import State

OPERATIONS_MAX = 128

Operation = Union[RangeRequest, PutRequest, DeleteRequest, "TxnRequest", None]  # None: an empty RequestOp
Response = Union[RangeResponse, PutResponse, DeleteResponse, "TxnResponse"]


class Compare(NamedTuple):
    """One condition. ``target`` is VERSION, CREATE, MOD, VALUE or LEASE, ``result`` EQUAL, NOT_EQUAL, GREATER or LESS."""

    key: bytes
    target: str
    result: str
    operand: Any
    range_end: bytes | None = None


class TxnRequest(NamedTuple):
    """A transaction. ``success`` runs if all compares are true, and ``failure`` runs otherwise."""

    compares: tuple[Compare, ...] = ()
    success: tuple[Operation, ...] = ()
    failure: tuple[Operation, ...] = ()


class TxnResponse(NamedTuple):
    """The result of a transaction. ``responses`` has one for each operation of the branch that ran. If nested, ``revision`` is 0."""

    revision: int
    succeeded: bool
    responses: list[Response]


class Branch(NamedTuple):
    """The branch that a transaction takes. ``nested`` has the branches that the transactions among its operations take, in order."""

    succeeded: bool
    operations: tuple[Operation, ...]
    nested: "tuple[Branch, ...]"


# -- validation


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


# -- execution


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
                require_key(state, operation)
                require_lease(state, operation)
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
                responses.append(execute_put(state, operation))
            case DeleteRequest():
                responses.append(execute_delete(state, operation))
            case TxnRequest():
                inner = next(nested)
                responses.append(TxnResponse(revision=0, succeeded=inner.succeeded, responses=_apply_branch(state, inner)))
    return responses
