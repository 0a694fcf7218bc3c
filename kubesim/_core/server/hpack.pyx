# cython: boundscheck=True, nonecheck=True
"""The decoder of HPACK, the header compression of HTTP/2 (RFC 7541). The reference is tests/server/http/reference/hpack.py."""

cimport cython
from cpython.bytearray cimport PyByteArray_FromStringAndSize
from libc.stdint cimport int64_t

from kubesim._core.server import hpack_tables

cdef list STATIC_TABLE = hpack_tables.STATIC_TABLE
cdef int64_t ENTRY_BYTES = hpack_tables.ENTRY_BYTES
cdef int64_t TABLE_BYTES_MAX = hpack_tables.TABLE_BYTES_MAX
cdef int EOS = hpack_tables.EOS

cdef enum:
    CODE_BITS_MIN = 5
    LEAF = 256  # the number of inner nodes in a complete binary tree of 257 symbols

# The Huffman code, by inner node and bit: the next inner node, or LEAF + a symbol. The root is node 0.
cdef short[LEAF][2] TREE


cdef int build_tree() except -1:
    cdef int node, bit, node_count = 1
    for (length, code), symbol in hpack_tables.CODES.items():
        node = 0
        for position in range(length - 1, 0, -1):
            bit = code >> position & 1
            if not TREE[node][bit]:
                TREE[node][bit] = node_count
                node_count += 1
            node = TREE[node][bit]
        TREE[node][code & 1] = LEAF + symbol
    return 0


build_tree()


class HpackError(ValueError):
    """A malformed header block."""


cdef str huffman_decode(bytes block, Py_ssize_t start, Py_ssize_t stop):
    cdef bytearray text = PyByteArray_FromStringAndSize(NULL, (stop - start) * 8 // CODE_BITS_MIN)
    cdef Py_ssize_t size = 0, offset
    cdef int node = 0, bit_count = 0, byte = 0, position
    for offset in range(start, stop):
        byte = block[offset]
        for position in range(7, -1, -1):
            node = TREE[node][byte >> position & 1]
            bit_count += 1
            if node == LEAF + EOS:
                raise HpackError("EOS symbol inside a string")
            if node >= LEAF:
                text[size] = node - LEAF
                size += 1
                node = bit_count = 0
    if bit_count > 7 or ~byte & ((1 << bit_count) - 1):  # the rest must be a few ones
        raise HpackError("bad padding of a string")
    return text[:size].decode("latin-1")


@cython.final
cdef class Headers(dict):
    """The first value of each header. ``repeated`` has the further ones, as (name, value)."""

    cdef readonly list repeated
    cdef readonly int64_t size_bytes  # as HTTP/2 counts it, with ENTRY_BYTES for each header

    def __cinit__(self):
        self.repeated = []


cdef inline int64_t size_of(tuple header) except -1:
    return len(<str> header[0]) + len(<str> header[1]) + ENTRY_BYTES


@cython.final
cdef class Decoder:
    """The decoder for one direction of a connection. It refuses a block whose headers exceed ``header_bytes_max``."""

    cdef list table  # the dynamic table, with the newest entry last
    cdef int64_t table_bytes, table_bytes_max, header_bytes_max
    cdef bytes block  # the block that is being decoded
    cdef Py_ssize_t offset

    def __cinit__(self, int64_t header_bytes_max=hpack_tables.HEADER_BYTES_MAX):
        self.header_bytes_max = header_bytes_max
        self.table = []
        self.table_bytes_max = TABLE_BYTES_MAX

    def decode(self, bytes block not None):
        """Decode a block. Pseudo-headers keep their colon. Raises HpackError."""
        cdef Headers headers = Headers.__new__(Headers)
        cdef Py_ssize_t name_count
        self.block, self.offset = block, 0
        while self.offset < len(block):
            header = self.read_header()
            if header is None:
                continue
            headers.size_bytes += size_of(header)
            if headers.size_bytes > self.header_bytes_max:
                raise HpackError("the headers are too large")
            name_count = len(<dict> headers)
            (<dict> headers).setdefault(header[0], header[1])
            if len(<dict> headers) == name_count:
                headers.repeated.append(header)
        self.block = None
        return headers

    cdef tuple read_header(self):
        """Return the next (name, value), or None for a new size of the dynamic table."""
        cdef int first = self.read_byte()
        if first & 0x80:  # a header from a table (RFC 7541, 6.1)
            return self.entry(self.read_integer(first, 7))
        if first & 0xE0 == 0x20:  # 6.3
            self.table_bytes_max = self.read_integer(first, 5)
            if self.table_bytes_max > TABLE_BYTES_MAX:
                raise HpackError("the table size exceeds the limit")
            self.evict()
            return None
        cdef bint is_indexed = first & 0x40  # a literal header (6.2), which may enter the dynamic table
        cdef int64_t index = self.read_integer(first, 6 if is_indexed else 4)
        name = self.entry(index)[0] if index else self.read_string()
        header = (name, self.read_string())
        if is_indexed:
            self.table.append(header)
            self.table_bytes += size_of(header)
            self.evict()
        return header

    cdef tuple entry(self, int64_t index):
        cdef int64_t dynamic_index = index - len(STATIC_TABLE)
        if index == 0 or dynamic_index > len(self.table):
            raise HpackError(f"no header has index {index}")
        return self.table[len(self.table) - dynamic_index] if dynamic_index > 0 else STATIC_TABLE[index - 1]

    cdef int evict(self) except -1:
        while self.table_bytes > self.table_bytes_max:
            self.table_bytes -= size_of(self.table.pop(0))
        return 0

    cdef inline int skip(self, int64_t size) except -1:
        if size > len(self.block) - self.offset:
            raise HpackError("a header block is truncated")
        self.offset += size
        return 0

    cdef inline int read_byte(self) except -1:
        self.skip(1)
        return self.block[self.offset - 1]

    cdef int64_t read_integer(self, int first, int prefix_bits) except -1:
        """Read the integer that starts in the low ``prefix_bits`` of the byte ``first``."""
        cdef int64_t limit = (1 << prefix_bits) - 1, number = first & limit, byte
        cdef int shift
        if number < limit:
            return number
        for shift in range(0, 35, 7):
            byte = self.read_byte()
            number += (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise HpackError("an integer is too large")

    cdef str read_string(self):
        cdef int first = self.read_byte()
        cdef int64_t size = self.read_integer(first, 7)
        cdef Py_ssize_t start = self.offset
        self.skip(size)
        if first & 0x80:
            return huffman_decode(self.block, start, self.offset)
        return self.block[start : self.offset].decode("latin-1")
