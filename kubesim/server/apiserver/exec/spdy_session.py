"""Serve exec and attach over SPDY, for kubectl before 1.31 and for clients that fall back from WebSockets.

The session presents itself to the ASGI application as a WebSocket, so that one handler serves both. In the WebSocket protocol, each message
starts with a channel number (stdin, stdout and so on). Each SPDY stream is one channel. The end of a stream becomes a close message.

Upstream: kubelet/pkg/cri/streaming/remotecommand/httpstream.go.
"""

import asyncio
from collections.abc import Callable, Coroutine, MutableMapping
from contextlib import suppress
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qs

from kubesim.server.apiserver.exec.streams import CLOSE, ERROR, RESIZE, STDERR, STDIN, STDOUT
from kubesim.server.apiserver.watching import is_true
from kubesim.server.http.spdy import BadFrame, FrameCodec, PingReceived, StreamOpened, data_frame

UPGRADE = b"spdy/3.1"
VERSION_HEADER = b"x-stream-protocol-version"
CHANNELS = {"stdin": STDIN, "stdout": STDOUT, "stderr": STDERR, "error": ERROR, "resize": RESIZE}
OPEN_STREAMS_TIMEOUT_SECONDS = 30.0
CLOSE_SECONDS_MAX = 10.0  # how long the client may take to read the remaining output
QUEUED_MESSAGES_MAX = 64
ABNORMAL_CLOSURE = 1006  # the WebSocket close code for a connection that ended without a close frame
Message = MutableMapping[str, Any]


class SpdySession(asyncio.Protocol):
    """One SPDY connection. It takes over ``transport`` from the HTTP protocol, and adds itself to uvicorn's ``connections``."""

    def __init__(self, scope: MutableMapping[str, Any], transport: Any, connections: set[Any]) -> None:
        versions = [value.decode("latin-1") for name, value in scope["headers"] if name == VERSION_HEADER]
        protocols = [each.strip() for value in versions for each in value.split(",")]
        self.scope = {**scope, "type": "websocket", "subprotocols": protocols, "kubesim.spdy": True}
        self.transport = transport  # the server closes connections through this attribute
        self._connections = connections
        self._frames = FrameCodec()
        self._streams: dict[int, int] = {}  # channel number -> SPDY stream id
        self._expected_channels = _requested_channels(scope["query_string"].decode("latin-1"))
        self._streams_opened = asyncio.Event()
        self._is_writable = asyncio.Event()
        self._is_writable.set()
        self._received: asyncio.Queue[Message] = asyncio.Queue()
        self._received.put_nowait({"type": "websocket.connect"})
        self._rejection_start: Message = {}  # the status and headers of an error response, until its body arrives
        connections.add(self)
        transport.set_protocol(self)

    def start(self, app: Callable[..., Coroutine[Any, Any, None]], loop: asyncio.AbstractEventLoop) -> "asyncio.Task[None]":
        """Start the ASGI application for this session."""
        return loop.create_task(app(self.scope, self._receive, self._send))

    # -- transport callbacks --

    def data_received(self, data: bytes) -> None:
        """Handle bytes from the client."""
        try:
            for event in self._frames.receive(data):
                if isinstance(event, StreamOpened):
                    self._open(event)
                elif isinstance(event, PingReceived):
                    self.transport.write(event.answer)
                else:
                    channel = next((channel for channel, stream in self._streams.items() if stream == event.stream), None)
                    if channel is not None and event.data:
                        self._enqueue(bytes((channel,)) + event.data)
                    if channel is not None and event.is_last:
                        self._enqueue(bytes((CLOSE, channel)))
        except BadFrame:
            self.transport.close()

    def _open(self, event: StreamOpened) -> None:
        channel = CHANNELS.get(event.headers.get("streamtype", ""))
        if channel is None:
            raise BadFrame("a stream without a type")
        self._streams[channel] = event.stream
        self.transport.write(self._frames.reply(event.stream))
        if self._expected_channels <= self._streams.keys():
            self._streams_opened.set()

    def _enqueue(self, data: bytes) -> None:
        self._received.put_nowait({"type": "websocket.receive", "bytes": data})
        if self._received.qsize() == QUEUED_MESSAGES_MAX:
            self.transport.pause_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the disconnect to the application, and wake everything that waits for the client."""
        self._connections.discard(self)
        self._received.put_nowait({"type": "websocket.disconnect", "code": ABNORMAL_CLOSURE})
        self._streams_opened.set()
        self._is_writable.set()

    def pause_writing(self) -> None:
        """Block the application's sends, because the transport's buffer is full."""
        self._is_writable.clear()

    def resume_writing(self) -> None:
        """Unblock the application's sends."""
        self._is_writable.set()

    def shutdown(self) -> None:
        """Close the connection. uvicorn calls this when the server stops."""
        self.transport.close()

    # -- ASGI interface --

    async def _receive(self) -> Message:
        message = await self._received.get()
        if self._received.qsize() == QUEUED_MESSAGES_MAX - 1 and not self.transport.is_closing():
            self.transport.resume_reading()
        return message

    async def _send(self, message: Message) -> None:
        kind = message["type"]
        if kind == "websocket.accept":
            lines = ("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: SPDY/3.1",
                     f"X-Stream-Protocol-Version: {message['subprotocol']}", "", "")  # fmt: skip
            self.transport.write("\r\n".join(lines).encode())
            with suppress(TimeoutError):
                async with asyncio.timeout(OPEN_STREAMS_TIMEOUT_SECONDS):
                    await self._streams_opened.wait()
        elif kind == "websocket.send":
            stream = self._streams.get(message["bytes"][0])
            if stream is not None:  # output for a channel that the client did not open is dropped
                self.transport.write(data_frame(stream, message["bytes"][1:]))
            await self._is_writable.wait()
        elif kind == "websocket.close":
            self.transport.write(b"".join(data_frame(stream, b"", is_last=True) for stream in self._streams.values()))
            asyncio.get_running_loop().call_later(CLOSE_SECONDS_MAX, self.transport.close)
        elif kind == "websocket.http.response.start":
            self._rejection_start = message
        else:  # "websocket.http.response.body": the application has rejected the upgrade
            status = HTTPStatus(self._rejection_start["status"])
            head = [f"HTTP/1.1 {status.value} {status.phrase}".encode(), b"connection: close"]
            head += [name + b": " + value for name, value in self._rejection_start["headers"]]
            self.transport.write(b"\r\n".join((*head, b"", message["body"])))
            self.transport.close()


def _requested_channels(query: str) -> set[int]:
    """Return the channels for which the client will open a stream, according to the request's query."""
    options = {name: is_true(values[-1]) for name, values in parse_qs(query).items()}
    has_terminal = options.get("tty", False)
    channels = {ERROR} | {CHANNELS[name] for name in ("stdin", "stdout", "stderr") if options.get(name)}
    if has_terminal:  # a terminal merges stderr into stdout, and can be resized
        return (channels - {STDERR}) | {RESIZE}
    return channels
