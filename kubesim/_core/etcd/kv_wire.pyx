# cython: boundscheck=True, nonecheck=True, overflowcheck=False
"""Converts between the protobuf of etcd's KV service and the executor's named tuples, without a dict for each nested message.

The reference is the general codec together with kv_messages.pyx. The two must agree on all bytes, because a member that reads the request
from the log uses those. The fields' numbers are in ``etcd/wire/table.py``.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memset

from kubesim._core.api.protobuf cimport (
    WIRE_BYTES, WIRE_VARINT, Reader, Writer, put_key_value, put_size_before, put_varint, read_varint, skip_field,
)
from kubesim._core.etcd.backend cimport PUT_COST_BYTES
from kubesim._core.etcd.named_tuples cimport build, fields
from kubesim._core.store.records cimport KeyValue

cdef object Compare, PutRequest, RangeRequest, TxnRequest  # faster than globals
from kubesim._core.api.protobuf import DEPTH_MAX, DecodeError
from kubesim._core.etcd.kv_types import Compare, DeleteRequest, PutRequest, RangeRequest, TxnRequest

cdef enum:  # the fields of a RequestOp, and of a ResponseOp
    RANGE = 1, PUT = 2, DELETE = 3, TXN = 4

cdef enum:  # the fields of a Compare. Its operands are a union, in the order of TARGETS
    RESULT = 1, TARGET = 2, KEY = 3, FIRST_OPERAND = 4, VALUE_OPERAND = 7, LAST_OPERAND = 8, RANGE_END = 64

cdef enum:
    NUMBER_LIMIT = 14  # above the fields of a range, a put and a delete
    STACK_BUFFER_BYTES = 4096  # shrinks to 1

cdef dict OPERATIONS = {"range": RANGE, "put": PUT, "delete_range": DELETE, "txn": TXN}
cdef tuple RESULTS = ("EQUAL", "GREATER", "LESS", "NOT_EQUAL")
cdef tuple TARGETS = ("VERSION", "CREATE", "MOD", "VALUE", "LEASE")
cdef tuple SORT_ORDERS = ("NONE", "ASCEND", "DESCEND")
cdef tuple SORT_TARGETS = ("KEY", "VERSION", "CREATE", "MOD", "VALUE")

cdef struct Field:
    uint64_t number
    bint has_content  # otherwise it has an integer
    int64_t integer
    Reader content

cdef struct Origin:  # the fields of a ResponseHeader other than its revision
    uint64_t cluster_id, member_id, term


@cython.final
@cython.no_gc
cdef class WireRequest:
    """A request, and the bytes from which it was read."""

    cpdef bytes encode_response(self, result, uint64_t cluster_id, uint64_t member_id, uint64_t term):
        """Encode what the executor has returned for this request."""
        cdef unsigned char[STACK_BUFFER_BYTES] stack_buffer
        cdef Writer writer = Writer(data=&stack_buffer[0], size=0, capacity=STACK_BUFFER_BYTES, is_owned=False)
        try:
            put_response(&writer, self, self.request, result, Origin(cluster_id, member_id, term))
            return PyBytes_FromStringAndSize(<const char*> writer.data, writer.size)
        finally:
            if writer.is_owned:
                free(writer.data)


def message_fields(message):
    """Return a request, which is a dict or a ``WireRequest``, as a dict."""
    return (<WireRequest> message).layout.decode(message.encoded) if type(message) is WireRequest else message


# -- requests

def read_request(str kind, layout, bytes data not None):
    """Decode a request, whose type has this ``layout``. Raises DecodeError."""
    try:
        return parse(OPERATIONS[kind], layout, data)
    except DecodeError:  # the general codec words the error, or merges an operation that came in parts
        return parse(OPERATIONS[kind], layout, layout.encode(layout.decode(data)))


cdef WireRequest parse(int operation, layout, bytes data):
    cdef WireRequest wire = WireRequest.__new__(WireRequest)
    wire.encoded, wire.layout, wire.is_serializable = data, layout, True
    wire.request = read_operation(wire, operation, Reader(data=data, at=0, size=len(data)), DEPTH_MAX)
    if operation == PUT or operation == TXN:
        wire.quota_cost = cost_of_puts((wire.request,))
    return wire


cdef int64_t cost_of_puts(tuple operations) except -1:
    cdef int64_t total = 0
    for operation in operations:
        if type(operation) is PutRequest:
            key, value, _, _, _ = fields(operation)
            total += PUT_COST_BYTES + len(key) + len(value)
        elif type(operation) is TxnRequest:
            _, success, failure = fields(operation)
            total += max(cost_of_puts(success), cost_of_puts(failure))
    return total


cdef bint next_field(Reader* reader, Field* field) except -1:
    """Read the next field that is a varint or has a length. Return False at the end of the message."""
    cdef uint64_t tag
    while reader.at < reader.size:
        tag = read_varint(reader)
        field.number, field.has_content = tag >> 3, tag & 7 == WIRE_BYTES
        if not field.has_content and tag & 7 != WIRE_VARINT:
            skip_field(reader, tag)
            continue
        field.integer = <int64_t> read_varint(reader)
        if field.has_content:
            if not 0 <= field.integer <= reader.size - reader.at:
                raise DecodeError("unexpected EOF")
            field.content = Reader(data=reader.data + reader.at, at=0, size=field.integer)
            reader.at += field.integer
        return True
    return False


cdef inline bytes content_of(Field* field):
    return PyBytes_FromStringAndSize(<const char*> field.content.data, field.content.size)


cdef name_of(tuple names, uint64_t number):
    """Return the name of an enum's value, or its number if it has none."""
    return names[number] if number < <uint64_t> len(names) else number


cdef int check_depth(int levels_left) except -1:
    if levels_left < 0:
        raise DecodeError("the message is nested too deeply")
    return 0


cdef read_operation(WireRequest wire, int operation, Reader reader, int levels_left):
    check_depth(levels_left)
    if operation == TXN:
        return read_txn(wire, reader, levels_left)
    cdef Field field
    cdef int64_t[NUMBER_LIMIT] integers  # by the field's number
    cdef bytes key = b"", second = b""   # the second field is a put's value, or the end of a range
    memset(integers, 0, sizeof(integers))
    while next_field(&reader, &field):
        if field.has_content and field.number == 1:
            key = content_of(&field)
        elif field.has_content and field.number == 2:
            second = content_of(&field)
        elif not field.has_content and field.number < NUMBER_LIMIT:
            integers[field.number] = field.integer
    if operation == RANGE:
        return range_of(wire, key, second or None, integers)
    if operation == DELETE:
        return noted(wire, build(DeleteRequest, (key, second or None)), has_prev_kv=integers[3] != 0)
    lease, ignore_value, ignore_lease = integers[3], integers[5] != 0, integers[6] != 0
    return noted(wire, build(PutRequest, (key, second, lease, ignore_value, ignore_lease)), has_prev_kv=integers[4] != 0)


cdef range_of(WireRequest wire, key, range_end, int64_t* integers):
    limit, revision = integers[3], integers[4]
    order, target = name_of(SORT_ORDERS, integers[5]), name_of(SORT_TARGETS, integers[6])
    wire.is_serializable &= integers[7] != 0
    keys_only, count_only = integers[8] != 0, integers[9] != 0
    min_mod, max_mod, min_create, max_create = integers[10], integers[11], integers[12], integers[13]
    return build(RangeRequest, (
        key, range_end, revision, limit, order, target, count_only, keys_only, min_mod, max_mod, min_create, max_create,
    ))


cdef noted(WireRequest wire, request, bint has_prev_kv):
    if has_prev_kv:
        wire.with_previous = wire.with_previous or set()
        wire.with_previous.add(id(request))
    return request


cdef read_txn(WireRequest wire, Reader reader, int levels_left):
    cdef Field field
    cdef list compares = [], success = [], failure = []
    while next_field(&reader, &field):
        if not field.has_content or not 1 <= field.number <= 3:
            continue
        check_depth(levels_left - 1)
        if field.number == 1:
            compares.append(read_compare(field.content))
        else:
            branch = success if field.number == 2 else failure
            branch.append(read_request_op(wire, field.content, levels_left - 1))
    return build(TxnRequest, (tuple(compares), tuple(success), tuple(failure)))


cdef read_request_op(WireRequest wire, Reader reader, int levels_left):
    cdef Field field
    request = None
    while next_field(&reader, &field):
        if field.has_content and RANGE <= field.number <= TXN:
            if request is not None:
                raise DecodeError("an operation has several parts")
            request = read_operation(wire, field.number, field.content, levels_left - 1)
    return request


cdef read_compare(Reader reader):
    cdef Field field
    cdef uint64_t result = 0, target = 0, operand_target = 0
    cdef object key = b"", range_end = None, operand = 0
    while next_field(&reader, &field):
        if field.has_content != (field.number in (KEY, VALUE_OPERAND, RANGE_END)):
            continue  # a field of the wrong wire type is unknown
        if field.number == RESULT:
            result = field.integer
        elif field.number == TARGET:
            target = field.integer
        elif field.number == KEY:
            key = content_of(&field)
        elif field.number == RANGE_END:
            range_end = content_of(&field) or None
        elif FIRST_OPERAND <= field.number <= LAST_OPERAND:
            operand_target = field.number - FIRST_OPERAND
            operand = content_of(&field) if field.has_content else <object> field.integer
    target_name = name_of(TARGETS, target)
    if operand_target != target:
        operand = b"" if target_name == "VALUE" else 0
    return build(Compare, (key, target_name, name_of(RESULTS, result), operand, range_end))


# -- responses

cdef int put_integer(Writer* writer, int number, uint64_t integer) except -1:
    if integer:
        put_varint(writer, number << 3 | WIRE_VARINT)
        put_varint(writer, integer)
    return 0


cdef Py_ssize_t begin_message(Writer* writer, int number) except -1:
    """Write the tag of a nested message, and return the position for ``put_size_before``."""
    put_varint(writer, number << 3 | WIRE_BYTES)
    return writer.size


cdef int put_records(Writer* writer, int number, records, bint keys_only=False, bint keeps_leases=False) except -1:
    for record in records:
        start = begin_message(writer, number)
        put_key_value(writer, <KeyValue?> record, not keys_only)
        if keys_only and keeps_leases:
            put_integer(writer, 6, <uint64_t> (<KeyValue> record).lease)
        put_size_before(writer, start)
    return 0


cdef int put_header(Writer* writer, Origin origin, uint64_t revision) except -1:
    start = begin_message(writer, 1)
    put_integer(writer, 1, origin.cluster_id)
    put_integer(writer, 2, origin.member_id)
    put_integer(writer, 3, revision)
    put_integer(writer, 4, origin.term)
    return put_size_before(writer, start)


cdef int put_response(Writer* writer, WireRequest wire, request, result, Origin origin) except -1:
    cdef bint has_prev_kv = wire.with_previous is not None and id(request) in wire.with_previous
    cdef int operation = operation_of(request)
    put_header(writer, origin, result.revision)
    if operation == TXN:
        put_branch(writer, wire, request, result)
    elif operation == RANGE:
        kvs, count, more, _ = fields(result)
        put_records(writer, 2, kvs, request.keys_only, keeps_leases=request.sort_target == "VALUE")
        put_integer(writer, 3, more)
        put_integer(writer, 4, count)
    elif operation == DELETE:
        put_integer(writer, 2, result.deleted)
        put_records(writer, 3, result.previous if has_prev_kv else ())
    elif has_prev_kv and result.previous is not None:
        put_records(writer, 2, (result.previous,))
    return 0


cdef int put_branch(Writer* writer, WireRequest wire, request, result) except -1:
    cdef Py_ssize_t i
    _, success, failure = fields(request)
    _, succeeded, results = fields(result)
    put_integer(writer, 2, succeeded)
    for i, operation in enumerate(success if succeeded else failure):
        outer_start = begin_message(writer, 3)
        start = begin_message(writer, operation_of(operation))
        put_response(writer, wire, operation, results[i], Origin(0, 0, 0))
        put_size_before(writer, start)
        put_size_before(writer, outer_start)
    return 0


cdef int operation_of(request) noexcept:
    if type(request) is PutRequest:
        return PUT
    if type(request) is TxnRequest:
        return TXN
    return RANGE if type(request) is RangeRequest else DELETE
