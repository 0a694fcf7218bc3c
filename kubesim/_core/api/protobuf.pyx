# cython: overflowcheck=False
"""The protobuf codec for the messages of etcd and Kubernetes. A message is a dict, and a ``Layout`` describes each message type.

In proto3 (etcd) a zero is not sent and repeated numbers are packed. In proto2 (Kubernetes) every present field is sent, unpacked. Unknown
fields are skipped. A *union* is a protobuf ``oneof``, of which the last member on the wire wins. A ``KeyValue`` record of the store is
encoded directly, without a dict. The reference implementations are tests/etcd/plain_codec.py and Google's library.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.stdlib cimport free, malloc, realloc
from libc.string cimport memcpy, memmove

from struct import pack, unpack

from kubesim._core.store.records cimport KeyValue

DEF STACK_BUFFER_BYTES = 4096  # shrinks to 1
DEPTH_MAX = 100  # messages that are nested deeper are refused, as by Google's library

cdef enum Kind:
    INT64 = 0
    UINT64 = 1
    UINT32 = 2
    BOOL = 3
    BYTES = 4
    STRING = 5
    ENUM = 6
    MESSAGE = 7
    INT32 = 8
    DOUBLE = 9

KINDS = {
    "int64": INT64, "uint64": UINT64, "uint32": UINT32, "bool": BOOL, "bytes": BYTES, "string": STRING, "enum": ENUM, "message": MESSAGE,
    "int32": INT32, "double": DOUBLE,
}


class DecodeError(ValueError):
    """The bytes are not a valid message of this type."""


# -- writing

cdef inline int reserve(Writer* writer, Py_ssize_t more) except -1:
    return 0 if writer.size + more <= writer.capacity else grow(writer, more)


cdef int grow(Writer* writer, Py_ssize_t more) except -1:
    cdef Py_ssize_t capacity = writer.capacity
    cdef unsigned char* data
    while capacity < writer.size + more:
        capacity *= 2
    if writer.is_owned:
        data = <unsigned char*> realloc(writer.data, capacity)
    else:
        data = <unsigned char*> malloc(capacity)
        if data is not NULL:
            memcpy(data, writer.data, writer.size)
    if data is NULL:
        raise MemoryError
    writer.data, writer.capacity, writer.is_owned = data, capacity, True
    return 0


cdef int put_varint(Writer* writer, uint64_t number) except -1:
    reserve(writer, 10)  # the longest varint: 64 bits, at 7 bits per byte
    cdef unsigned char* at = writer.data + writer.size
    while number > 0x7F:
        at[0] = <unsigned char> (number & 0x7F) | 0x80
        at += 1
        number >>= 7
    at[0] = <unsigned char> number
    writer.size = at + 1 - writer.data
    return 0


cdef int put_raw(Writer* writer, bytes data) except -1:
    cdef Py_ssize_t size = PyBytes_GET_SIZE(data)
    reserve(writer, size)
    memcpy(writer.data + writer.size, PyBytes_AS_STRING(data), size)
    writer.size += size
    return 0


cdef int put_sized(Writer* writer, bytes data) except -1:
    put_varint(writer, PyBytes_GET_SIZE(data))
    return put_raw(writer, data)


cdef int put_size_before(Writer* writer, Py_ssize_t start) except -1:
    """Insert a length prefix at ``start``, for the bytes that were written since that position."""
    cdef Py_ssize_t size = writer.size - start, prefix_size = 1
    cdef uint64_t number = size
    while number > 0x7F:
        number >>= 7
        prefix_size += 1
    reserve(writer, prefix_size)
    memmove(writer.data + start + prefix_size, writer.data + start, size)
    writer.size = start
    put_varint(writer, size)
    writer.size += size
    return 0


cdef uint64_t number_of(Field field, object item) except? 0xFFFFFFFFFFFFFFFF:
    """Return the varint value of an integer, a bool or an enum's name. A negative number becomes its two's complement."""
    cdef int overflow
    if type(item) is str:
        item = field.enum_numbers[item]
    else:
        item = int(item)
    cdef int64_t number = PyLong_AsLongLongAndOverflow(item, &overflow)
    return <uint64_t> item if overflow else <uint64_t> number


cdef int put_key_value(Writer* writer, KeyValue record, bint has_value=True) except -1:
    # Write etcd's mvccpb.KeyValue. The constants are the tags of its fields: field number << 3 | wire type.
    put_varint(writer, 0x0A)
    put_sized(writer, record.key)
    if record.create_revision:
        put_varint(writer, 0x10)
        put_varint(writer, <uint64_t> record.create_revision)
    put_varint(writer, 0x18)
    put_varint(writer, <uint64_t> record.mod_revision)
    if record.version:
        put_varint(writer, 0x20)
        put_varint(writer, <uint64_t> record.version)
    if has_value and record.stored_value:
        put_varint(writer, 0x2A)
        put_sized(writer, <bytes?> record.stored_value)
    if has_value and record.lease:  # etcd's index, which serves a range of only keys, has neither
        put_varint(writer, 0x30)
        put_varint(writer, <uint64_t> record.lease)
    return 0


cdef int put_message(Writer* writer, Layout layout, object value) except -1:
    cdef Field field
    if not isinstance(value, dict):
        raise TypeError(f"a message must be a dict, not {type(value).__name__}")
    cdef Py_ssize_t unseen_count = len(<dict> value)
    for field in layout.fields:
        if not unseen_count and not layout.has_inline_field:
            break
        item = value if field.is_inline else (<dict> value).get(field.name)
        if item is None:
            continue
        unseen_count -= 1
        if field.is_map:
            for key in sorted(item):
                put_field(writer, field, {"key": key, "value": item[key]})
        elif field.is_repeated:
            if field.tag & 7 == WIRE_BYTES or layout.is_proto2:
                for one in item:
                    put_field(writer, field, one)
            elif item:
                put_packed(writer, field, item)
        elif field.kind == MESSAGE or layout.is_proto2:
            put_field(writer, field, item)
        elif field.kind == ENUM:
            if number_of(field, item):
                put_field(writer, field, item)
        elif field.in_oneof or item:
            put_field(writer, field, item)
    return 0


cdef int put_field(Writer* writer, Field field, object item) except -1:
    cdef Py_ssize_t start, size_before_tag = writer.size
    if field.to_wire is not None:
        item = field.to_wire(item)
    put_varint(writer, field.tag)
    if field.kind == BYTES:
        put_sized(writer, <bytes?> item)
    elif field.kind == STRING:
        put_sized(writer, str(item).encode("utf-8", "surrogateescape"))
    elif field.kind == DOUBLE:
        put_raw(writer, pack("<d", item))
    elif field.kind == MESSAGE and type(item) is SharedMessage:
        put_sized(writer, (<SharedMessage> item).encoded_as(field.message))
    elif field.kind == MESSAGE:
        start = writer.size
        if type(item) is KeyValue:
            put_key_value(writer, <KeyValue> item)
        else:
            put_message(writer, field.message, item)
        if field.is_inline and writer.size == start:
            writer.size = size_before_tag  # omit an empty inline message, including its tag
        else:
            put_size_before(writer, start)
    else:
        put_varint(writer, number_of(field, item))
    return 0


cdef int put_packed(Writer* writer, Field field, object items) except -1:
    put_varint(writer, field.tag & ~<uint64_t> 7 | WIRE_BYTES)
    cdef Py_ssize_t start = writer.size
    for item in items:
        put_varint(writer, number_of(field, item))
    return put_size_before(writer, start)


# -- reading

cdef uint64_t read_varint(Reader* reader) except? 0xFFFFFFFFFFFFFFFF:
    cdef uint64_t number = 0
    cdef int shift = 0
    cdef unsigned char byte
    while True:
        if reader.at >= reader.size:
            raise DecodeError("unexpected EOF")
        byte = reader.data[reader.at]
        reader.at += 1
        number |= <uint64_t> (byte & 0x7F) << shift
        if byte < 0x80:
            return number
        shift += 7
        if shift > 63:
            raise DecodeError("proto: integer overflow")


cdef object from_number(Field field, uint64_t number):
    if field.kind == INT64:
        return <int64_t> number
    if field.kind == INT32:
        return <int32_t> number
    if field.kind == BOOL:
        return number != 0
    if field.kind == ENUM:
        return field.enum[number] if number < <uint64_t> len(field.enum) else number
    return number & 0xFFFFFFFF if field.kind == UINT32 else number


cdef int store_field(dict value, Field field, object item) except -1:
    cdef list items
    if field.from_wire is not None:
        item = field.from_wire(item)
    if field.is_map:
        value.setdefault(field.name, {})[item[0]] = item[1]
    elif field.is_inline:
        value.update(item)
    elif field.is_repeated:
        items = value.get(field.name)
        if items is None:
            value[field.name] = items = []
        items.append(item)
    elif item is not None and (field.keeps_zero or item):
        value[field.name] = item
    else:
        value.pop(field.name, None)
    return 0


cdef dict read_message(Reader* reader, Layout layout, Py_ssize_t message_end, int levels_left):
    cdef dict value = {}, nested
    cdef Field field
    cdef uint64_t tag, size
    cdef Py_ssize_t field_end
    cdef const char* utf8_handler = "surrogateescape"
    if layout.is_proto2:
        utf8_handler = "replace"  # Kubernetes objects must also be valid JSON
    if levels_left < 0:
        raise DecodeError("the message is nested too deeply")
    while reader.at < message_end:
        tag = read_varint(reader)
        field = layout.by_tag.get(tag)
        if field is None:
            skip_field(reader, tag)
            continue
        if field.in_oneof and value:
            for other in layout.union:  # the last member of a union wins
                if other != field.name:
                    value.pop(other, None)
        if tag & 7 == WIRE_64:
            skip_field(reader, tag)
            store_field(value, field, unpack("<d", reader.data[reader.at - 8 : reader.at])[0])
            continue
        if tag & 7 != WIRE_BYTES:
            store_field(value, field, from_number(field, read_varint(reader)))
            continue
        size = read_varint(reader)
        if reader.at > message_end or size > <uint64_t> (message_end - reader.at):
            raise DecodeError("unexpected EOF")
        field_end = reader.at + <Py_ssize_t> size
        if field.kind == BYTES:
            store_field(value, field, PyBytes_FromStringAndSize(<const char*> reader.data + reader.at, field_end - reader.at))
            reader.at = field_end
        elif field.kind == STRING:
            store_field(value, field, PyUnicode_DecodeUTF8(<const char*> reader.data + reader.at, field_end - reader.at, utf8_handler))
            reader.at = field_end
        elif field.kind == MESSAGE:
            nested = read_message(reader, field.message, field_end, levels_left - (not field.is_map))  # a map entry is no level
            if not field.is_repeated and field.from_wire is None and not field.is_inline and field.name in value:
                nested = {**<dict> value[field.name], **nested}  # protobuf merges repeated occurrences of a message field
            store_field(value, field, nested)
        else:  # packed numbers
            while reader.at < field_end:
                store_field(value, field, from_number(field, read_varint(reader)))
            reader.at = field_end
    if reader.at != message_end:
        raise DecodeError("unexpected EOF")
    return value


cdef int skip_field(Reader* reader, uint64_t tag) except -1:
    cdef uint64_t size = 0
    if tag & 7 == WIRE_VARINT:
        read_varint(reader)
        return 0
    if tag & 7 == WIRE_64:
        size = 8
    elif tag & 7 == WIRE_BYTES:
        size = read_varint(reader)
    elif tag & 7 == WIRE_32:
        size = 4
    else:
        raise DecodeError(f"proto: illegal wireType {tag & 7}")
    if size > <uint64_t> (reader.size - reader.at):
        raise DecodeError("unexpected EOF")
    reader.at += <Py_ssize_t> size
    return 0


# -- message types

cdef class SharedMessage(dict):
    """A nested message that is encoded only once, however many messages contain it. It must not change."""

    cdef bytes encoded

    cdef bytes encoded_as(self, Layout layout):
        if self.encoded is None:
            self.encoded = layout.encode(self)
        return self.encoded


cdef class Field:
    """One field of a message."""

    cdef str name
    cdef uint64_t tag
    cdef Kind kind
    cdef bint in_oneof, is_repeated, is_map, is_inline, keeps_zero
    cdef object to_wire, from_wire
    cdef tuple enum
    cdef dict enum_numbers
    cdef Layout message


cdef class Layout:
    """The fields of one message, in the order of their numbers."""

    cdef list fields
    cdef dict by_tag
    cdef list union
    cdef bint is_proto2, has_inline_field

    def __init__(self, bint is_proto2=False):
        self.is_proto2 = is_proto2
        self.fields = []
        self.by_tag = {}
        self.union = []

    def add(
        self, str name not None, int number, str kind not None, bint in_oneof=False, bint is_repeated=False, tuple enum=(),
        Layout message=None, *, bint keeps_zero=False, bint is_inline=False, bint is_map=False, tuple convert=(None, None),
    ):
        """Add a field. ``kind`` is a key of KINDS.

        - ``enum``: the names of an enum's values, by number.
        - ``message``: the layout of a nested message.
        - ``keeps_zero``: a decoded zero value stays in the dict.
        - ``is_inline``: the nested message's fields are in the parent's dict.
        - ``convert``: a pair of functions, to and from the wire value.
        - ``is_map``: the nested message has a key and a value, and the second function of ``convert`` returns them as a pair.
        """
        cdef Field field = Field()
        field.keeps_zero = keeps_zero or in_oneof or message is not None
        field.is_inline = is_inline
        self.has_inline_field |= is_inline
        field.is_map = is_map
        field.to_wire, field.from_wire = convert
        field.name = name
        field.kind = KINDS[kind]
        field.in_oneof = in_oneof
        field.is_repeated = is_repeated
        field.enum = enum
        field.message = message
        field.enum_numbers = {each: i for i, each in enumerate(enum)}
        is_sized = field.kind in (BYTES, STRING, MESSAGE)
        field.tag = number << 3 | (WIRE_BYTES if is_sized else WIRE_64 if field.kind == DOUBLE else WIRE_VARINT)
        self.fields.append(field)
        self.by_tag[field.tag] = field
        if is_repeated and field.tag & 7 == WIRE_VARINT:
            self.by_tag[number << 3 | WIRE_BYTES] = field  # packed
        if in_oneof:
            self.union.append(name)

    def encode(self, value):
        """Encode a message; keys that are not its fields are ignored. O(bytes · depth)."""
        cdef unsigned char[STACK_BUFFER_BYTES] stack_buffer
        cdef Writer writer
        writer.data, writer.size, writer.capacity, writer.is_owned = stack_buffer, 0, STACK_BUFFER_BYTES, False
        try:
            put_message(&writer, self, value)
            return PyBytes_FromStringAndSize(<const char*> writer.data, writer.size)
        finally:
            if writer.is_owned:
                free(writer.data)

    def decode(self, bytes data not None, int depth_max=DEPTH_MAX):
        """Return the fields of a message. Raises DecodeError. O(bytes)."""
        cdef Reader reader
        reader.data, reader.at, reader.size = <const unsigned char*> PyBytes_AS_STRING(data), 0, PyBytes_GET_SIZE(data)
        return read_message(&reader, self, reader.size, depth_max)


def encode_key_value(KeyValue record not None):
    """Encode a record of the store as etcd's KeyValue message. A delete has only its key and mod revision."""
    cdef unsigned char[STACK_BUFFER_BYTES] stack_buffer
    cdef Writer writer
    writer.data, writer.size, writer.capacity, writer.is_owned = stack_buffer, 0, STACK_BUFFER_BYTES, False
    try:
        put_key_value(&writer, record)
        return PyBytes_FromStringAndSize(<const char*> writer.data, writer.size)
    finally:
        if writer.is_owned:
            free(writer.data)
