"""A watch over a WebSocket: the same request as over HTTP, with one event in each message."""

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

Message = MutableMapping[str, Any]


class SocketWatch:
    """Presents a WebSocket as the ASGI ``receive`` and ``send`` of a GET. A refusal is sent in place of the upgrade."""

    def __init__(self, receive: Callable[[], Awaitable[Message]], send: Callable[[Message], Awaitable[None]], protocols: list[str]) -> None:
        self._receive = receive
        self._send = send
        self._protocol = protocols[0] if protocols else None
        self._content_type: bytes | None = None  # set once the upgrade is accepted

    async def receive(self) -> Message:
        """An empty body, and later the end of the connection."""
        is_closed = (await self._receive())["type"] == "websocket.disconnect"
        return {"type": "http.disconnect"} if is_closed else {"type": "http.request", "body": b""}

    async def send(self, message: Message) -> None:
        """Send a part of the response."""
        if message.get("status") == 200:
            self._content_type = dict(message["headers"]).get(b"content-type", b"")
            await self._send({"type": "websocket.accept", "subprotocol": self._protocol})
        elif self._content_type is None:
            await self._send({**message, "type": f"websocket.{message['type']}"})
        else:
            for event in _messages(message["body"], b"json" in self._content_type):
                await self._send({"type": "websocket.send", **event})
            if not message.get("more_body"):
                await self._send({"type": "websocket.close"})


def _messages(data: bytes, is_json: bool) -> list[dict[str, Any]]:
    if is_json:
        return [{"text": line.decode() + "\n"} for line in data.split(b"\n") if line]
    found, start = [], 0
    while start < len(data):  # protobuf, each event after its length
        end = start + 4 + int.from_bytes(data[start : start + 4])
        found.append({"bytes": data[start + 4 : end]})
        start = end
    return found
