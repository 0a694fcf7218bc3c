"""Proxy WebSockets to the streaming subresources of aggregated APIs.

SPDY connections also come here, because the application sees them as WebSockets.

Upstream: apimachinery/pkg/util/proxy/upgradeaware.go.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, MutableMapping, Sequence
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

from kubesim.server.apiserver.outbound.connections import READ_BYTES, Exchange, Headers, dialled

Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]
HANDSHAKE = "sec-websocket-"
GONE, BROKEN = 1006, 1011  # the close code of an abnormal closure, and the one relayed to the other side


class Tunnel:
    """The backend side of a proxied WebSocket."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._socket = WSConnection(ConnectionType.CLIENT)
        self._heard: deque[Event] = deque()

    async def serve(self, asked: Exchange, protocols: Sequence[str], receive: Receive, send: Send) -> int:
        """Forward the handshake, then relay messages until either side closes. Returns the handshake's HTTP status."""
        parts = urlsplit(asked.url)
        headers = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in _without_handshake(asked.headers)]
        target = f"{parts.path}?{parts.query}" if parts.query else parts.path
        self._say(Request(host=parts.netloc, target=target, subprotocols=list(protocols), extra_headers=headers))
        answer = await self._next()
        if isinstance(answer, RejectConnection):
            await self._refuse(answer, send)
            return answer.status_code
        assert isinstance(answer, AcceptConnection), f"{answer} is not a handshake response"
        await send({"type": "websocket.accept", "subprotocol": answer.subprotocol})
        up, down = asyncio.ensure_future(self._upwards(receive)), asyncio.ensure_future(self._downwards(send))
        try:
            await asyncio.wait((up, down), return_when=asyncio.FIRST_COMPLETED)
            is_broken = down.done() and down.exception() is not None
        finally:
            up.cancel()
            down.cancel()
            await asyncio.gather(up, down, return_exceptions=True)
        if is_broken:
            await send({"type": "websocket.close", "code": BROKEN})
        return 101

    def _say(self, event: Event) -> None:
        self._writer.write(self._socket.send(event))

    async def _next(self) -> Event:
        """The next event from the backend."""
        while not self._heard:
            self._socket.receive_data(await self._reader.read(READ_BYTES) or None)
            self._heard.extend(self._socket.events())
        return self._heard.popleft()

    async def _refuse(self, answer: RejectConnection, send: Send) -> None:
        headers = [(name, value) for name, value in answer.headers if name.lower() in (b"content-type", b"content-length")]
        await send({"type": "websocket.http.response.start", "status": answer.status_code, "headers": headers})
        body, is_over = b"", not answer.has_body
        while not is_over:
            event = await self._next()
            if isinstance(event, RejectData):
                body, is_over = body + event.data, event.body_finished
        await send({"type": "websocket.http.response.body", "body": body})

    async def _upwards(self, receive: Receive) -> None:
        while (message := await receive())["type"] == "websocket.receive":
            data = message.get("bytes")
            self._say(TextMessage(data=message["text"]) if data is None else BytesMessage(data=data))
            await self._writer.drain()
        self._say(CloseConnection(code=message.get("code") or 1000))

    async def _downwards(self, send: Send) -> None:
        parts: list[Any] = []
        while True:
            event = await self._next()
            if isinstance(event, Message):
                parts.append(event.data)
                if event.message_finished:
                    whole = parts[0][:0].join(parts)
                    await send({"type": "websocket.send", "text" if isinstance(whole, str) else "bytes": whole})
                    parts = []
            elif isinstance(event, Ping):
                self._say(event.response())
            elif isinstance(event, CloseConnection):
                code = BROKEN if event.code == GONE else event.code
                await send({"type": "websocket.close", "code": code, "reason": event.reason or ""})
                return


def _without_handshake(headers: Headers) -> Headers:
    """The headers without the WebSocket handshake ones, because the backend gets a separate handshake."""
    return [(name, value) for name, value in headers if not name.lower().startswith(HANDSHAKE)]


async def tunnel(asked: Exchange, protocols: Sequence[str], receive: Receive, send: Send) -> int:
    """Proxy a client's WebSocket to a backend and return the HTTP status. Raises one of ``connections.FAILURES``."""
    reader, writer = await dialled(asked)
    try:
        return await Tunnel(reader, writer).serve(asked, protocols, receive, send)
    finally:
        writer.close()
