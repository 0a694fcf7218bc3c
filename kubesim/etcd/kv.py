"""Validates and executes etcd's range, put and delete requests, with all their options. ``txn.py`` combines them into transactions.

Requests and responses are named tuples with etcd's field names. A revision of 0 or less means the current one, and a ``range_end`` of None
selects a single key. Requests are executed against a member's ``State``; time, encodings and permissions are handled elsewhere.

Upstream: etcd ``server/etcdserver/txn/{range,put,delete}.go`` and ``api/v3rpc/key.go``. Differs: ties in a sorted range keep key order,
whereas etcd's sort is unstable above twelve keys.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from kubesim._core.store.records import KeyValue
from kubesim.etcd.errors import InvalidSortOption, KeyNotFound, KeyNotProvided, LeaseNotFound, LeaseProvided, ValueProvided
from kubesim.etcd.state import State

ORDERS = ("NONE", "ASCEND", "DESCEND")
SORT_KEYS: dict[str, Callable[[KeyValue], Any]] = {
    "KEY": lambda record: record.key,
    "VERSION": lambda record: record.version,
    "CREATE": lambda record: record.create_revision,
    "MOD": lambda record: record.mod_revision,
    "VALUE": lambda record: record.value,
}


class RangeRequest(NamedTuple):
    """Read a range. The revision filters are inclusive, and 0 turns one off. ``keys_only`` is applied when the response is encoded."""

    key: bytes
    range_end: bytes | None = None
    revision: int = 0
    limit: int = 0
    sort_order: str = "NONE"
    sort_target: str = "KEY"
    count_only: bool = False
    keys_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


class PutRequest(NamedTuple):
    """Write one key. ``ignore_value`` and ``ignore_lease`` keep its present value or lease."""

    key: bytes
    value: Any = b""
    lease: int = 0
    ignore_value: bool = False
    ignore_lease: bool = False


class DeleteRequest(NamedTuple):
    """Delete a range."""

    key: bytes
    range_end: bytes | None = None


class RangeResponse(NamedTuple):
    """The result of a range request.

    ``count`` ignores the filters and the limit. ``more`` is true if the limit cut off keys. ``revision`` is the store's current revision.
    """

    kvs: list[KeyValue]
    count: int  # type: ignore[assignment]  # etcd's name; it hides tuple.count
    more: bool
    revision: int


class PutResponse(NamedTuple):
    """The result of a put. ``previous`` is the key-value that was replaced."""

    revision: int
    previous: KeyValue | None


class DeleteResponse(NamedTuple):
    """The result of a delete. ``previous`` has the deleted key-values, in key order."""

    revision: int
    deleted: int
    previous: list[KeyValue]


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
        store_limit = limit + 1 if needs_sort else limit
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
    """Write one key. Raises LeaseNotFound before KeyNotFound; in a transaction etcd checks them in the opposite order."""
    require_lease(state, request)
    require_key(state, request)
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
