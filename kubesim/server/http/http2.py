"""The server side of an HTTP/2 connection (RFC 9113), for etcd's gRPC and for the API server. It does no I/O itself.

``Connection.receive`` parses input and calls the handler of each stream. Output goes to a ``write`` callback.

Flow control works in both directions: receive windows are replenished as data is consumed, and output beyond the client's window is queued
per stream. There are no priorities and no server push. Connection errors send GOAWAY, stream errors RST_STREAM.
"""

from typing import Protocol

from kubesim._core.server.connection import Connection as Connection  # noqa: PLC0414
from kubesim._core.server.frames import *  # noqa: F403  # the protocol's constants, ``frame`` and ``header_frames``
from kubesim._core.server.streams import Stream as Stream  # noqa: PLC0414


class StreamHandler(Protocol):
    """The callbacks that serve one stream."""

    def data(self, data: bytes) -> None:
        """Called with each chunk of the request body."""

    def end_of_request(self) -> None:
        """Called when the request body is complete."""

    def reset(self) -> None:
        """Called when the client disconnects or resets the stream."""

    def writable(self) -> None:
        """Called when ``is_full`` becomes false, so that sending can resume."""
