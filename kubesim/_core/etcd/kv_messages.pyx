"""Converts between the messages of etcd's KV service, which are dicts, and the executor's named tuples.

A ``kind`` is "range", "put", "delete_range" or "txn". The reference is tests/etcd/reference/kv_messages.py.
"""

from kubesim._core.etcd.executor cimport execute_kv
from kubesim._core.etcd.named_tuples cimport build, fields

from sys import intern

from kubesim._core.api.protobuf import DEPTH_MAX, DecodeError
cdef object Compare, PutRequest, RangeRequest, TxnRequest  # faster than globals
from kubesim._core.etcd.kv_types import Compare, DeleteRequest, PutRequest, RangeRequest, TxnRequest

KINDS = ("range", "put", "delete_range", "txn")

cdef dict KIND_BY_FIELD = {intern(f"request_{kind}"): kind for kind in KINDS}
cdef dict RESPONSE_FIELDS = {kind: intern(f"response_{kind}") for kind in KINDS}
# For each target of a Compare message other than VALUE, the field that has the value to compare with.
cdef dict OPERANDS = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}


cpdef execute_message(state, str kind, dict message):
    """Execute a valid request message, and return the response message."""
    return response_of(kind, message, execute_kv(state, request_of(kind, message)))


cpdef request_of(str kind, dict message, int depth=0):
    """Return the named tuple of a request. Raises DecodeError if it is nested too deeply."""
    if kind == "txn":
        return txn_request(message, depth)
    key = message.get("key", b"")
    if kind == "put":
        value, lease = message.get("value", b""), message.get("lease", 0)
        return build(PutRequest, (key, value, lease, message.get("ignore_value", False), message.get("ignore_lease", False)))
    range_end = message.get("range_end") or None
    if kind == "delete_range":
        return build(DeleteRequest, (key, range_end))
    return build(RangeRequest, (
        key, range_end, message.get("revision", 0), message.get("limit", 0),
        message.get("sort_order", "NONE"), message.get("sort_target", "KEY"),
        message.get("count_only", False), message.get("keys_only", False),
        message.get("min_mod_revision", 0), message.get("max_mod_revision", 0),
        message.get("min_create_revision", 0), message.get("max_create_revision", 0),
    ))


cdef txn_request(dict message, int depth):
    if depth > DEPTH_MAX:
        raise DecodeError("the transaction is nested too deeply")
    compares = [compare_of(item) for item in message.get("compare", ())]
    success = [operation_of(item, depth + 1) for item in message.get("success", ())]
    failure = [operation_of(item, depth + 1) for item in message.get("failure", ())]
    return build(TxnRequest, (tuple(compares), tuple(success), tuple(failure)))


cdef compare_of(dict message):
    target = message.get("target", "VERSION")
    operand = message.get("value", b"") if target == "VALUE" else message.get(OPERANDS.get(target), 0)
    return build(Compare, (message.get("key", b""), target, message.get("result", "EQUAL"), operand, message.get("range_end") or None))


cdef operation_of(dict operation, int depth):
    """A RequestOp has one field, or none."""
    for name, message in operation.items():
        return request_of(KIND_BY_FIELD[name], message, depth)


cpdef bint is_serializable(str kind, dict message) except -1:
    """Whether a range is serializable, or each range of a read-only transaction."""
    if kind == "range":
        return message.get("serializable", False)
    for operation in [*message.get("success", ()), *message.get("failure", ())]:
        for name, nested in operation.items():
            if not is_serializable(KIND_BY_FIELD[name], nested):
                return False
    return True


cdef dict response_of(str kind, dict message, result):
    """The header has only the revision. That of a nested transaction is empty."""
    revision = result.revision
    cdef dict response = {"header": {"revision": revision} if revision else {}}
    if kind == "put":
        if message.get("prev_kv") and result.previous is not None:
            response["prev_kv"] = result.previous
    elif kind == "range":
        kvs, response["count"], response["more"], _ = fields(result)
        response["kvs"] = [without_value(record, message) for record in kvs] if message.get("keys_only") else kvs
    elif kind == "txn":
        _, succeeded, results = fields(result)
        branch = message.get("success" if succeeded else "failure", ())
        response["succeeded"] = succeeded
        response["responses"] = [operation_response(branch[i], each) for i, each in enumerate(results)]
    else:
        response["deleted"] = result.deleted
        if message.get("prev_kv"):
            response["prev_kvs"] = result.previous
    return response


cdef dict operation_response(dict operation, result):
    for name, message in operation.items():
        kind = KIND_BY_FIELD[name]
        return {RESPONSE_FIELDS[kind]: response_of(kind, message, result)}


cdef dict without_value(record, dict message):
    """etcd reads only its index, which has no leases, unless it needs the values to sort by."""
    return {
        "key": record.key, "create_revision": record.create_revision, "mod_revision": record.mod_revision, "version": record.version,
        "lease": record.lease if message.get("sort_target") == "VALUE" else 0,
    }
