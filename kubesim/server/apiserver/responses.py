"""The values that the API server's HTTP handlers return. ``app.py`` writes them to the connection."""

from collections.abc import AsyncIterator, Awaitable, Callable, MutableMapping, Sequence
from typing import Any, NamedTuple

Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]
TEXT = "text/plain; charset=utf-8"


class Response(NamedTuple):
    """A complete response. ``headers`` excludes Content-Type and Content-Length."""

    status: int
    body: bytes
    content_type: str = "application/json"
    headers: Sequence[tuple[str, str]] = ()


class StreamingResponse(NamedTuple):
    """A response whose body is sent as it is produced. If ``content_type`` is empty, no Content-Type is added to ``headers``."""

    chunks: AsyncIterator[bytes]
    content_type: str = "text/plain"  # of a log; upstream names no charset, and some clients compare the whole header
    status: int = 200
    headers: Sequence[tuple[str, str]] = ()


class DroppedConnection:
    """Returned in place of a response when an injected fault drops the connection.

    ``abort`` is the function that drops it, or None if the request did not come over a socket.
    """

    def __init__(self, abort: Callable[[], object] | None) -> None:
        self._abort = abort

    def abort(self) -> None:
        if self._abort is not None:
            self._abort()


def text_response(body: str, status: int = 200, headers: Sequence[tuple[str, str]] = ()) -> Response:
    return Response(status, body.encode(), TEXT, headers)


async def wait_for_disconnect(receive: Receive) -> None:
    """Return when the client of an HTTP request has gone away."""
    while (await receive())["type"] != "http.disconnect":
        pass
