"""The requests and responses of etcd's KV service, as named tuples with etcd's field names. Compiled code relies on the fields' order.

A revision of 0 or less means the current one, and a ``range_end`` of None selects a single key.
"""

from typing import Any, NamedTuple, Union

from kubesim._core.store.records import KeyValue

OPERATIONS_MAX = 128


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
