"""A gRPC client on a plain socket, so that one thread can keep many calls in flight while their server is killed."""

import socket
from struct import Struct

from kubesim.etcd.wire.varint import varint
from kubesim.server.http import hpack
from kubesim.server.http.http2 import DATA, END_HEADERS, END_STREAM, HEADERS, PING, PREFACE, SETTINGS, WINDOW_UPDATE, frame

PUT = "/etcdserverpb.KV/Put"
WINDOW_BYTES = (1 << 31) - 1 - 65535
_U32 = Struct(">I")


def put_message(key: bytes, value: bytes) -> bytes:
    """Return a PutRequest with gRPC's prefix."""
    message = b"\x0a" + varint(len(key)) + key + b"\x12" + varint(len(value)) + value
    return b"\0" + _U32.pack(len(message)) + message


class Refused(Exception):
    """A call that was answered with an error, or a server that has closed the connection."""


class Client:
    """One connection with one call under way at a time."""

    def __init__(self, host: str, port: int, path: str = PUT) -> None:
        self.socket = socket.create_connection((host, port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = -1
        self._buffer = b""
        self._answer = b""
        headers = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", f"{host}:{port}")]
        block = hpack.encode([*headers, ("te", "trailers"), ("content-type", "application/grpc")])
        self._headers = frame(HEADERS, END_HEADERS, 0, block)
        settings = frame(SETTINGS, 0, 0, b"\0\4" + _U32.pack((1 << 31) - 1))
        self.socket.sendall(PREFACE + settings + frame(WINDOW_UPDATE, 0, 0, _U32.pack(WINDOW_BYTES)))

    def call(self, message: bytes) -> None:
        """Send a request, gRPC's prefix included."""
        self._stream += 2
        self._answer = b""
        stream = _U32.pack(self._stream)
        body = frame(DATA, END_STREAM, 0, message)
        headers = self._headers
        self.socket.sendall(headers[:5] + stream + headers[9:] + body[:5] + stream + body[9:])

    def take(self) -> bytes | None:
        """Read; the answer when the call under way has ended. Raises Refused."""
        data = self.socket.recv(1 << 16)
        if not data:
            raise Refused("the server has closed the connection")
        buffer = self._buffer + data
        at, is_over, trailers = 0, False, b""
        while len(buffer) - at >= 9:
            size = int.from_bytes(buffer[at : at + 3], "big")
            if len(buffer) - at - 9 < size:
                break
            kind, flags = buffer[at + 3], buffer[at + 4]
            if kind == HEADERS and flags & END_STREAM:
                is_over, trailers = True, buffer[at + 9 : at + 9 + size]
            elif kind == DATA:
                self._answer += buffer[at + 9 : at + 9 + size]
            elif kind == PING and not flags & 1:
                self.socket.sendall(frame(PING, 1, 0, buffer[at + 9 : at + 9 + size]))
            elif kind == SETTINGS and not flags & 1:
                self.socket.sendall(frame(SETTINGS, 1, 0))
            at += 9 + size
        self._buffer = buffer[at:]
        if not is_over:
            return None
        if not self._answer:
            raise Refused(f"the call was refused: {hpack.Decoder().decode(trailers)}")
        return self._answer[5:]

    def close(self) -> None:
        """End the connection."""
        self.socket.close()
