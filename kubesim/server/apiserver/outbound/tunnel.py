"""Proxy a client's WebSocket to an aggregated API server (the backend), for its streaming subresources.

The client's side is the ASGI ``receive`` and ``send``. SPDY connections also come here, because the application sees them as WebSockets.

Upstream: apimachinery/pkg/util/proxy/upgradeaware.go.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlsplit

from wsproto import ConnectionType, WSConnection
from wsproto.events import (
    AcceptConnection,
    BytesMessage,
    CloseConnection,
    Event,
    Message,
    Ping,
    RejectConnection,
    RejectData,
    Request,
    TextMessage,
)

from kubesim.server.apiserver.outbound.connections import READ_BYTES, Headers, HttpRequest, connect
from kubesim.server.apiserver.responses import Receive, Send

HANDSHAKE_HEADER_PREFIX = "sec-websocket-"
# WebSocket close codes. The protocol forbids sending ABNORMAL_CLOSURE, so the client gets INTERNAL_ERROR in its place.
ABNORMAL_CLOSURE, INTERNAL_ERROR = 1006, 1011


class Tunnel:
    """The backend side of a proxied WebSocket."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._socket = WSConnection(ConnectionType.CLIENT)
        self._backend_events: deque[Event] = deque()

    async def serve(self, request: HttpRequest, protocols: Sequence[str], receive: Receive, send: Send) -> int:
        """Forward the handshake, then relay messages until either side closes. Returns the handshake's HTTP status."""
        parts = urlsplit(request.url)
        headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in _without_handshake(request.headers)]
        target = f"{parts.path}?{parts.query}" if parts.query else parts.path
        self._send_to_backend(Request(host=parts.netloc, target=target, subprotocols=list(protocols), extra_headers=headers))
        handshake = await self._next_event()
        if isinstance(handshake, RejectConnection):
            await self._relay_rejection(handshake, send)
            return handshake.status_code
        assert isinstance(handshake, AcceptConnection), f"{handshake} is not a handshake response"
        await send({"type": "websocket.accept", "subprotocol": handshake.subprotocol})
        to_backend = asyncio.ensure_future(self._relay_to_backend(receive))
        to_client = asyncio.ensure_future(self._relay_to_client(send))
        try:
            await asyncio.wait((to_backend, to_client), return_when=asyncio.FIRST_COMPLETED)
            has_failed = to_client.done() and to_client.exception() is not None
        finally:
            to_backend.cancel()
            to_client.cancel()
            await asyncio.gather(to_backend, to_client, return_exceptions=True)
        if has_failed:
            await send({"type": "websocket.close", "code": INTERNAL_ERROR})
        return 101

    def _send_to_backend(self, event: Event) -> None:
        self._writer.write(self._socket.send(event))

    async def _next_event(self) -> Event:
        while not self._backend_events:
            self._socket.receive_data(await self._reader.read(READ_BYTES) or None)
            self._backend_events.extend(self._socket.events())
        return self._backend_events.popleft()

    async def _relay_rejection(self, handshake: RejectConnection, send: Send) -> None:
        headers = [(name, value) for name, value in handshake.headers if name.lower() in (b"content-type", b"content-length")]
        await send({"type": "websocket.http.response.start", "status": handshake.status_code, "headers": headers})
        body, is_body_complete = b"", not handshake.has_body
        while not is_body_complete:
            event = await self._next_event()
            if isinstance(event, RejectData):
                body, is_body_complete = body + event.data, event.body_finished
        await send({"type": "websocket.http.response.body", "body": body})

    async def _relay_to_backend(self, receive: Receive) -> None:
        while (message := await receive())["type"] == "websocket.receive":
            data = message.get("bytes")
            self._send_to_backend(TextMessage(data=message["text"]) if data is None else BytesMessage(data=data))
            await self._writer.drain()
        self._send_to_backend(CloseConnection(code=message.get("code") or 1000))

    async def _relay_to_client(self, send: Send) -> None:
        fragments: list[Any] = []
        while True:
            event = await self._next_event()
            if isinstance(event, Message):
                fragments.append(event.data)
                if event.message_finished:
                    payload = fragments[0][:0].join(fragments)  # the empty slice is "" or b"", to match the fragments
                    await send({"type": "websocket.send", "text" if isinstance(payload, str) else "bytes": payload})
                    fragments = []
            elif isinstance(event, Ping):
                self._send_to_backend(event.response())
            elif isinstance(event, CloseConnection):
                code = INTERNAL_ERROR if event.code == ABNORMAL_CLOSURE else event.code
                await send({"type": "websocket.close", "code": code, "reason": event.reason or ""})
                return


def _without_handshake(headers: Headers) -> Headers:
    """The headers without the WebSocket handshake ones, because the backend gets a separate handshake."""
    return [(name, value) for name, value in headers if not name.lower().startswith(HANDSHAKE_HEADER_PREFIX)]


async def tunnel(request: HttpRequest, protocols: Sequence[str], receive: Receive, send: Send) -> int:
    """Proxy a client's WebSocket to a backend and return the HTTP status. Raises one of ``connections.FAILURES``."""
    reader, writer = await connect(request)
    try:
        return await Tunnel(reader, writer).serve(request, protocols, receive, send)
    finally:
        writer.close()
