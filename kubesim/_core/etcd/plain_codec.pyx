# cython: boundscheck=True, nonecheck=True, overflowcheck=False
"""The codec of the format that ``etcd/wire/plain.py`` describes. The reference is tests/etcd/reference/plain.py."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.ref cimport PyObject
from libc.stdint cimport uint64_t
from libc.stdlib cimport free

from kubesim._core.api.protobuf cimport Reader, Writer, put_raw, put_varint
from kubesim._core.etcd.named_tuples cimport build, fields
from kubesim._core.store.records cimport KeyValue, value_of

from kubesim._core.api.protobuf import DecodeError
from kubesim._core.store.records import record_of

cdef extern from "Python.h":
    bint is_bytes "PyBytes_CheckExact"(PyObject*)

cdef extern from "sched.h" nogil:
    int sched_yield()

cdef enum:  # the tags. A RECORD is a named tuple, and API the request ``Api``; any other request is a plain TUPLE
    NONE, FALSE, TRUE, POSITIVE, NEGATIVE, BYTES, TEXT, TUPLE, LIST, RECORD, KEY_VALUE, API

cpdef enum:
    DEPTH_MAX = 32

cdef enum:
    INTEGER_BITS_MAX = 448
    KEY_VALUE_FIELDS = 7
    STACK_BUFFER_BYTES = 4096  # shrinks to 1
    CHUNK_BYTES = 65_536  # shrinks to 1
    ITEMS_PER_TURN = 4096  # a snapshot is packed in a thread, which lets the others run after this many items

cdef object VARINT_MAX = 0xFFFF_FFFF_FFFF_FFFF


cdef inline int put_tagged(Writer* writer, int tag, uint64_t number) except -1:
    put_varint(writer, tag)
    return put_varint(writer, number)


cdef inline int put_bytes(Writer* writer, int tag, bytes data) except -1:
    put_tagged(writer, tag, len(data))
    return put_raw(writer, data)


cdef inline int put_borrowed(Writer* writer, PyObject* data) except -1:
    return put_bytes(writer, BYTES, <bytes> data)


cdef int put_integer(Writer* writer, number) except -1:
    cdef int overflow
    cdef long long small = PyLong_AsLongLongAndOverflow(number, &overflow)  # -1 after an overflow
    if small >= 0:
        return put_tagged(writer, POSITIVE, small)
    put_varint(writer, NEGATIVE if number < 0 else POSITIVE)
    number = abs(number)
    while number > VARINT_MAX:
        put_raw(writer, bytes([number & 0x7F | 0x80]))
        number >>= 7
    return put_varint(writer, number)


cdef inline int read_byte(Reader* reader) except -1:
    if reader.at >= reader.size:
        raise DecodeError("an encoded value is truncated")
    reader.at += 1
    return reader.data[reader.at - 1]


cdef object read_integer(Reader* reader):
    cdef uint64_t low_bits = 0, byte
    cdef int shift
    for shift in range(0, 63, 7):
        byte = read_byte(reader)
        low_bits |= (byte & 0x7F) << shift
        if byte < 0x80:
            return low_bits
    cdef object number = low_bits
    for shift in range(63, INTEGER_BITS_MAX, 7):
        byte = read_byte(reader)
        number |= <object> (byte & 0x7F) << shift
        if byte < 0x80:
            return number
    raise DecodeError("an encoded integer is too long")


cdef Py_ssize_t read_size(Reader* reader) except -1:
    """Read a number of bytes or of items, each of which takes at least a byte."""
    cdef Py_ssize_t size = read_integer(reader)
    if size > reader.size - reader.at:
        raise DecodeError("an encoded value is truncated")
    return size


cdef bytes read_bytes(Reader* reader):
    cdef Py_ssize_t size = read_size(reader)
    reader.at += size
    return PyBytes_FromStringAndSize(<const char*> reader.data + reader.at - size, size)


@cython.final
cdef class PlainCodec:
    """``records`` has the named tuples by number. Of an ``api_class``, only the protobuf is stored, which ``decode_request`` decodes."""

    cdef dict records, numbers
    cdef object request_class, api_class, decode_request

    def __init__(self, dict records not None, request_class, api_class, decode_request):
        self.records = records
        self.numbers = {cls: number for number, cls in records.items()}
        self.request_class, self.api_class, self.decode_request = request_class, api_class, decode_request

    def pack(self, value, spill=None, bytes prefix not None=b""):
        """Encode a value after a ``prefix``. Raises TypeError for an unsupported type.

        If there is a function ``spill``, it gets the bytes of a large value in chunks, and only the rest is returned.
        """
        cdef unsigned char[STACK_BUFFER_BYTES] stack_buffer
        cdef Writer writer = Writer(data=&stack_buffer[0], size=0, capacity=STACK_BUFFER_BYTES, is_owned=False)
        try:
            put_raw(&writer, prefix)
            self.put(&writer, spill, value)
            return PyBytes_FromStringAndSize(<const char*> writer.data, writer.size)
        finally:
            if writer.is_owned:
                free(writer.data)

    cdef int put(self, Writer* writer, spill, value) except -1:
        kind = type(value)
        if kind is int:
            return put_integer(writer, value)
        if value is None:
            return put_varint(writer, NONE)
        if value is True or value is False:
            return put_varint(writer, TRUE if value else FALSE)
        if kind is bytes:
            return put_bytes(writer, BYTES, value)
        if kind is str:
            return put_bytes(writer, TEXT, (<str> value).encode("utf-8", "surrogateescape"))
        if kind is KeyValue:
            return self.put_key_value(writer, value)
        if kind is self.api_class:
            return put_bytes(writer, API, value.encoded)
        if kind in self.numbers:
            put_tagged(writer, RECORD, self.numbers[kind])
        elif kind is tuple or kind is list or isinstance(value, self.request_class):
            put_varint(writer, LIST if kind is list else TUPLE)
        else:
            raise TypeError(f"{kind.__name__} cannot be encoded: {value!r}")
        return self.put_items(writer, spill, tuple(value) if kind is list else fields(value))

    cdef int put_items(self, Writer* writer, spill, tuple items) except -1:
        cdef Py_ssize_t count
        put_varint(writer, len(items))
        for count, item in enumerate(items, 1):
            self.put(writer, spill, item)
            if spill is not None and writer.size >= CHUNK_BYTES:
                spill(PyBytes_FromStringAndSize(<const char*> writer.data, writer.size))
                writer.size = 0
            if count % ITEMS_PER_TURN == 0:
                with nogil:
                    sched_yield()
        return 0

    cdef int put_key_value(self, Writer* writer, KeyValue record) except -1:
        put_varint(writer, KEY_VALUE)
        put_bytes(writer, BYTES, record.key)
        # A forked child writes snapshots. Counting a reference to each value would make it copy all pages of its parent.
        if is_bytes(<PyObject*> record.stored_value):
            put_borrowed(writer, <PyObject*> record.stored_value)
        else:
            self.put(writer, None, value_of(record))
        put_tagged(writer, POSITIVE, record.create_revision)
        put_tagged(writer, POSITIVE, record.mod_revision)
        put_tagged(writer, POSITIVE, record.version)
        put_integer(writer, record.lease)
        return put_tagged(writer, POSITIVE, record.sub)

    def unpack(self, bytes data not None):
        """Decode a value. Raises DecodeError."""
        cdef Reader reader = Reader(data=data, at=0, size=len(data))
        try:
            value = self.read(&reader, 0)
        except (TypeError, OverflowError) as error:
            raise DecodeError(f"cannot decode the value: {error}") from None
        if reader.at != reader.size:
            raise DecodeError("trailing bytes after an encoded value")
        return value

    cdef object read(self, Reader* reader, int depth):
        if depth > DEPTH_MAX:
            raise DecodeError("an encoded value is nested too deeply")
        cdef int tag = read_byte(reader)
        if tag in (NONE, FALSE, TRUE):
            return None if tag == NONE else tag == TRUE
        if tag in (POSITIVE, NEGATIVE):
            number = read_integer(reader)
            return number if tag == POSITIVE else -number
        if tag in (BYTES, TEXT):
            data = read_bytes(reader)
            return data if tag == BYTES else data.decode("utf-8", "surrogateescape")
        if tag in (TUPLE, LIST):
            items = self.read_items(reader, read_size(reader), depth)
            return tuple(items) if tag == TUPLE else items
        if tag == RECORD:
            return self.read_record(reader, depth)
        if tag == KEY_VALUE:
            return record_of(*self.read_items(reader, KEY_VALUE_FIELDS, depth))
        if tag == API:
            data = read_bytes(reader)
            return build(self.api_class, ("api", self.decode_request(data), data))
        raise DecodeError(f"unknown value kind {tag}")

    cdef list read_items(self, Reader* reader, Py_ssize_t count, int depth):
        return [self.read(reader, depth + 1) for _ in range(count)]

    cdef object read_record(self, Reader* reader, int depth):
        number = read_integer(reader)
        cls = self.records.get(number)
        if cls is None:
            raise DecodeError(f"no record has number {number}: it is from a newer version")
        items = tuple(self.read_items(reader, read_size(reader), depth))
        return build(cls, items) if len(items) == len(cls._fields) else cls(*items)  # an older version has fewer fields
