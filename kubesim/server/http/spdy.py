"""The server side of the subset of SPDY/3.1 that ``kubectl exec`` uses. It parses bytes into events and encodes frames, but does no I/O.

There is no flow control, since client-go's implementation has none either. Standard: draft-mbelshe-httpbis-spdy-00 (frames in 2.2 and 2.6,
the dictionary of header blocks in 2.6.10.1).
"""

import struct
import zlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

VERSION = 3
SYN_STREAM, SYN_REPLY, RST_STREAM, PING, GOAWAY, HEADERS = 1, 2, 3, 6, 7, 8  # the types of control frames
FIN = 1  # the flag on a stream's last frame
CONTROL_BIT = 0x80
FRAME_HEADER_BYTES = 8
FRAME_BYTES_MAX = 1 << 20
HEADER_BLOCK_BYTES_MAX = 1 << 16
# The two parts of the standard's zlib dictionary for header blocks. In a word, "_" stands for a space.
_DICTIONARY_WORDS = (
    "options head post put delete trace accept accept-charset accept-encoding accept-language accept-ranges age allow authorization "
    "cache-control connection content-base content-encoding content-language content-length content-location content-md5 content-range "
    "content-type date etag expect expires from host if-match if-modified-since if-none-match if-range if-unmodified-since last-modified "
    "location max-forwards pragma proxy-authenticate proxy-authorization range referer retry-after server te trailer transfer-encoding "
    "upgrade user-agent vary via warning www-authenticate method get status 200_OK version HTTP/1.1 url public set-cookie keep-alive origin"
)
_DICTIONARY_TAIL = (
    "100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505203 Non-Authoritative Information"
    "204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 Forbidden404 Not Found500 Internal Server Error"
    "501 Not Implemented503 Service UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, "
    "Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,"
    "publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0."
)


def _length_prefixed(text: bytes) -> bytes:
    return struct.pack(">I", len(text)) + text


DICTIONARY = b"".join(_length_prefixed(word.replace("_", " ").encode()) for word in _DICTIONARY_WORDS.split()) + _DICTIONARY_TAIL.encode()


class StreamOpened(NamedTuple):
    """The client has opened a stream."""

    stream: int
    headers: Mapping[str, str]


class DataReceived(NamedTuple):
    """A DATA frame, possibly the last of its stream."""

    stream: int
    data: bytes
    is_last: bool


class PingReceived(NamedTuple):
    """The client has sent a PING. ``answer`` is the frame to send back."""

    answer: bytes


class BadFrame(ValueError):
    """The client's input is not valid SPDY/3.1."""


class FrameCodec:
    """The frame codec of one connection."""

    def __init__(self) -> None:
        self._buffer = b""
        self._inflate = zlib.decompressobj(zdict=DICTIONARY)
        self._deflate = zlib.compressobj(zdict=DICTIONARY)

    def receive(self, data: bytes) -> Iterator[StreamOpened | DataReceived | PingReceived]:
        """Consume input and produce an event for each complete frame. Raises BadFrame."""
        self._buffer += data
        while len(self._buffer) >= FRAME_HEADER_BYTES:
            head = self._buffer[:4]  # the stream id of a data frame, or the version and type of a control frame
            size = int.from_bytes(self._buffer[5:FRAME_HEADER_BYTES])
            if size > FRAME_BYTES_MAX:
                raise BadFrame(f"a frame of {size} bytes; expected at most {FRAME_BYTES_MAX}")
            end = FRAME_HEADER_BYTES + size
            if len(self._buffer) < end:
                return
            flags = self._buffer[4]
            body = self._buffer[FRAME_HEADER_BYTES:end]
            self._buffer = self._buffer[end:]
            if not head[0] & CONTROL_BIT:
                yield DataReceived(int.from_bytes(head), body, bool(flags & FIN))
                continue
            yield from self._parse_control_frame(int.from_bytes(head[2:]), flags, body)

    def _parse_control_frame(self, kind: int, flags: int, body: bytes) -> Iterator[StreamOpened | DataReceived | PingReceived]:
        if kind == SYN_STREAM and len(body) >= 10:
            stream = int.from_bytes(body[:4])
            yield StreamOpened(stream, self._parse_headers(body[10:]))  # bytes 4 to 9 (associated stream, priority, slot) are unused
            if flags & FIN:
                yield DataReceived(stream, b"", is_last=True)
        elif kind == HEADERS:
            self._parse_headers(body[4:])  # unused, but it must be decompressed: all header blocks share one zlib stream
        elif kind == RST_STREAM:
            yield DataReceived(int.from_bytes(body[:4]), b"", is_last=True)
        elif kind == PING:
            yield PingReceived(_control_frame(PING, body))

    def _parse_headers(self, block: bytes) -> dict[str, str]:
        try:
            text = self._inflate.decompress(block, HEADER_BLOCK_BYTES_MAX)
            count = int.from_bytes(text[:4])  # the number of headers
            offset = 4
            words = []  # names and values, alternating
            for _ in range(min(2 * count, HEADER_BLOCK_BYTES_MAX)):
                (size,) = struct.unpack_from(">I", text, offset)
                words.append(text[offset + 4 : offset + 4 + size].decode("latin-1"))
                offset += 4 + size
        except (zlib.error, struct.error) as error:
            raise BadFrame(f"a block of headers: {error}") from None
        return dict(zip(words[::2], words[1::2]))

    def reply(self, stream: int) -> bytes:
        """Return the SYN_REPLY frame that accepts a stream."""
        block = self._deflate.compress(bytes(4)) + self._deflate.flush(zlib.Z_SYNC_FLUSH)  # a header count of zero
        return _control_frame(SYN_REPLY, struct.pack(">I", stream) + block)


def data_frame(stream: int, data: bytes, is_last: bool = False) -> bytes:
    """Encode a data frame. ``is_last`` closes this side of the stream."""
    return struct.pack(">II", stream, (FIN if is_last else 0) << 24 | len(data)) + data


def _control_frame(kind: int, body: bytes) -> bytes:
    return struct.pack(">HHI", CONTROL_BIT << 8 | VERSION, kind, len(body)) + body
