"""The conversions between messages and named tuples in plain Python: the reference of ``_core/etcd/kv_messages.pyx``."""

from typing import Any

from kubesim._core.etcd.kv_types import (
    Compare,
    DeleteRequest,
    DeleteResponse,
    Operation,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from kubesim._core.store.records import KeyValue
from kubesim.etcd.wire.codec import DEPTH_MAX, DecodeError, Fields

# For each target of a Compare message other than VALUE, the field that has the value to compare with.
OPERANDS = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}


# -- requests


def range_record(message: Fields) -> RangeRequest:
    """Convert a RangeRequest message to its named tuple."""
    get = message.get
    return RangeRequest(
        get("key", b""),
        get("range_end") or None,
        get("revision", 0),
        get("limit", 0),
        get("sort_order", "NONE"),
        get("sort_target", "KEY"),
        get("count_only", False),
        get("keys_only", False),
        get("min_mod_revision", 0),
        get("max_mod_revision", 0),
        get("min_create_revision", 0),
        get("max_create_revision", 0),
    )


def put_record(message: Fields) -> PutRequest:
    """Convert a PutRequest message to its named tuple."""
    get = message.get
    return PutRequest(get("key", b""), get("value", b""), get("lease", 0), get("ignore_value", False), get("ignore_lease", False))


def delete_record(message: Fields) -> DeleteRequest:
    """Convert a DeleteRangeRequest message to its named tuple."""
    return DeleteRequest(message.get("key", b""), message.get("range_end") or None)


def txn_record(message: Fields, depth: int = 0) -> TxnRequest:
    """Convert a TxnRequest message to its named tuple. Raises DecodeError if it is nested too deeply."""
    if depth > DEPTH_MAX:
        raise DecodeError("the transaction is nested too deeply")
    return TxnRequest(
        tuple(_compare(item) for item in message.get("compare", ())),
        tuple(_operation(item, depth) for item in message.get("success", ())),
        tuple(_operation(item, depth) for item in message.get("failure", ())),
    )


def _compare(message: Fields) -> Compare:
    target = message.get("target", "VERSION")
    operand: Any = message.get("value", b"") if target == "VALUE" else message.get(OPERANDS.get(target, ""), 0)
    return Compare(message.get("key", b""), target, message.get("result", "EQUAL"), operand, message.get("range_end") or None)


def _operation(message: Fields, depth: int) -> Operation:
    for name, item in message.items():
        if name == "request_range":
            return range_record(item)
        if name == "request_put":
            return put_record(item)
        if name == "request_delete_range":
            return delete_record(item)
        if name == "request_txn":
            return txn_record(item, depth + 1)
    return None


# -- responses


def without_value(record: KeyValue) -> Fields:
    """Return the KeyValue message for a stored key-value, without its value. Here ``record`` is that key-value, not a request."""
    return {
        "key": record.key,
        "create_revision": record.create_revision,
        "mod_revision": record.mod_revision,
        "version": record.version,
        "lease": record.lease,
    }


def range_message(result: RangeResponse, request: Fields) -> Fields:
    """Return the RangeResponse to a RangeRequest."""
    kvs: list[Any] = result.kvs
    if request.get("keys_only"):
        kvs = [without_value(key_value) for key_value in result.kvs]
        if request.get("sort_target") != "VALUE":  # etcd then reads only its index, which has no leases
            kvs = [{**key_value, "lease": 0} for key_value in kvs]
    return {"header": {"revision": result.revision}, "kvs": kvs, "more": result.more, "count": result.count}


def put_message(result: PutResponse, request: Fields) -> Fields:
    """Return the PutResponse to a PutRequest."""
    message: Fields = {"header": {"revision": result.revision}}
    if request.get("prev_kv") and result.previous is not None:
        message["prev_kv"] = result.previous
    return message


def delete_message(result: DeleteResponse, request: Fields) -> Fields:
    """Return the DeleteRangeResponse to a DeleteRangeRequest."""
    message: Fields = {"header": {"revision": result.revision}, "deleted": result.deleted}
    if request.get("prev_kv"):
        message["prev_kvs"] = result.previous
    return message


def txn_message(result: TxnResponse, request: Fields) -> Fields:
    """Return the TxnResponse to a TxnRequest. A nested one has an empty header."""
    branch = request.get("success" if result.succeeded else "failure", ())
    responses = [_response(item, operation) for item, operation in zip(result.responses, branch, strict=True)]
    header = {"revision": result.revision} if result.revision else {}
    return {"header": header, "succeeded": result.succeeded, "responses": responses}


def _response(result: Any, operation: Fields) -> Fields:
    name, request = next(iter(operation.items()))
    if name == "request_range":
        return {"response_range": range_message(result, request)}
    if name == "request_put":
        return {"response_put": put_message(result, request)}
    if name == "request_delete_range":
        return {"response_delete_range": delete_message(result, request)}
    return {"response_txn": txn_message(result, request)}
