"""Log streaming, and exec and attach over WebSocket channels. Port-forward is not supported.

The websocket protocols are v4 and v5.channel.k8s.io: the first byte of a message is its channel. Upstream:
apimachinery/pkg/util/remotecommand, kubelet/pkg/cri/streaming.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, MutableMapping, Sequence
from typing import Any, NamedTuple

import orjson

from kubesim.api.errors import ApiError, too_large
from kubesim.server.apiserver.answers import TEXT, Answer
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.exec.container_files import WRITTEN_BYTES_MAX
from kubesim.server.apiserver.exec.container_shell import is_session, reads_input
from kubesim.server.apiserver.exec.containers import Containers, check_log_options, number
from kubesim.server.apiserver.exec.programs import Outcome
from kubesim.server.apiserver.exec.terminal import Terminal

PROTOCOLS = ("v5.channel.k8s.io", "v4.channel.k8s.io")
STDIN, STDOUT, STDERR, ERROR, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255
SUCCESS = {"metadata": {}, "status": "Success"}
MESSAGE_BYTES_MAX = 1 << 15
LOOK_SECONDS = 0.5  # how often a followed log is read again
SUBRESOURCES = ("log", "exec", "attach", "portforward", "proxy")
Options = Mapping[str, Any]
Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]


class Feed(NamedTuple):
    """A streaming response. If it has no content type, ``headers`` is complete."""

    chunks: AsyncIterator[bytes]
    content_type: str = TEXT
    status: int = 200
    headers: Sequence[tuple[str, str]] = ()


class Streams:
    """Handles the streaming subresources."""

    def __init__(self, containers: Containers, wake: Callable[[], object], is_stopping: Callable[[], bool]) -> None:
        self._containers = containers
        self._wake = wake
        self._is_stopping = is_stopping

    def log(self, call: Call) -> Feed | Answer:
        """The log of a container. Raises ApiError."""
        target = call.target
        check_log_options(target.name, call.query)
        if self._containers.is_unbound(target.namespace, target.name, call.query.get("container", "")):
            return Answer(204, b"", "")
        text, count = self._containers.log(target.namespace, target.name, call.query)
        pieces = self._pieces(call, text, count, call.query.get("follow") in ("true", "1"))
        return Feed(_limited(pieces, number(call.query, "limitBytes")) if call.query.get("limitBytes") else pieces)

    async def _pieces(self, call: Call, text: str, count: int, follows: bool) -> AsyncIterator[bytes]:
        """Yield a container's existing log, then new output while it is followed."""
        target = call.target
        yield text.encode()
        container = call.query.get("container", "")
        while follows and not self._is_stopping():
            is_over = self._containers.is_over(target.namespace, target.name, container)
            try:
                text, count = self._containers.log(target.namespace, target.name, call.query, count)
            except ApiError:
                return
            if text:
                yield text.encode()
            if is_over:
                return
            await asyncio.sleep(LOOK_SECONDS)
            self._wake()

    def refuse(self, call: Call) -> ApiError:
        """The error for a streaming request without an upgrade. An invalid target raises its error first."""
        target = call.target
        if target.subresource == "proxy":
            self._containers.proxy(target.resource, target.namespace, target.name)
            return no_forwarding()
        if target.subresource == "portforward":
            self._containers.forward(target.namespace, target.name)
            return no_forwarding()
        pod, _ = self._containers.find(target.namespace, target.name, call.query.get("container", ""))
        self._containers.check_node(pod)
        return ApiError(400, "BadRequest", "Upgrade request required")

    def check(self, call: Call, options: Options, is_translated: bool = True) -> None:
        """Raise the ApiError that refuses the upgrade of an exec or attach.

        The apiserver translates websockets of version 5, and upgrades them before it calls the kubelet: there, the kubelet's refusal
        comes on the error channel. Any other protocol is passed through, so a container that is not running fails the handshake.
        """
        place = call.target.namespace, call.target.name, options.get("container", "")
        pod, _ = self._containers.find(*place)
        self._containers.locate(pod)
        if not is_translated:
            self._containers.find_running(*place)

    async def serve(self, call: Call, options: Options, receive: Receive, send: Send) -> None:
        """Serve exec or attach on a websocket that is accepted already; ``options`` are PodExecOptions or PodAttachOptions."""
        try:
            if call.target.subresource == "exec":
                status = await self._execute(call, options, receive, send)
            else:
                await self._attach(call, options, receive, send)
                status = SUCCESS
        except ApiError as error:
            status = error.status
        await send({"type": "websocket.send", "bytes": bytes((ERROR,)) + orjson.dumps(status)})
        await send({"type": "websocket.close", "code": 1000})

    async def _execute(self, call: Call, options: Options, receive: Receive, send: Send) -> dict[str, Any]:
        """Run a command or an interactive session, and return how it ended. Raises ApiError."""
        target, commands = call.target, options.get("command") or []
        shell = self._containers.shell(target.namespace, target.name, options.get("container", ""))
        has_terminal = bool(options.get("tty"))
        given = Input(receive)

        async def tell(outcome: Outcome) -> None:
            for channel, data in ((STDOUT, outcome.stdout), (STDERR, outcome.stderr)):
                if data and has_terminal:  # a TTY has one output channel and needs CRLF
                    channel, data = STDOUT, data.replace(b"\n", b"\r\n")
                for start in range(0, len(data), MESSAGE_BYTES_MAX):
                    await send({"type": "websocket.send", "bytes": bytes((channel,)) + data[start : start + MESSAGE_BYTES_MAX]})

        has_input = bool(options.get("stdin"))
        if not (has_input and is_session(commands)):
            wants_input = has_input and (reads_input(commands) or shell.has_rule_that_reads(commands))
            outcome = shell.run(commands, await given.all() if wants_input else b"")
            await tell(outcome)
            if not (has_input and shell.wants_session):
                return _ending(outcome.code)
        terminal = Terminal(shell, has_terminal)
        await tell(Outcome(terminal.prompt()))
        while not shell.has_ended and (data := await given.next()) is not None:
            self._wake()
            await tell(terminal.take(data))
        if not has_terminal and not shell.has_ended:
            await tell(terminal.take(b"\n"))  # a last line without a newline
        return _ending(shell.code)

    async def _attach(self, call: Call, options: Options, receive: Receive, send: Send) -> None:
        """Send what the container prints from now on, until it ends or the client goes away."""
        target = call.target
        query = {"container": options.get("container", "")}
        _, count = self._containers.log(target.namespace, target.name, query)
        gone = asyncio.ensure_future(_until_gone(receive))
        try:
            while not gone.done() and not self._is_stopping():
                text, count = self._containers.log(target.namespace, target.name, query, count)
                if text:
                    await send({"type": "websocket.send", "bytes": bytes((STDOUT,)) + text.encode()})
                if self._containers.is_over(target.namespace, target.name, query["container"]):
                    return
                await asyncio.wait([gone], timeout=LOOK_SECONDS)
                self._wake()
        finally:
            gone.cancel()


async def _limited(pieces: AsyncIterator[bytes], size_max: int) -> AsyncIterator[bytes]:
    """The first bytes of a stream, which may end within a character."""
    async for piece in pieces:
        yield piece[:size_max]
        size_max -= len(piece)
        if size_max <= 0:
            return


def no_forwarding() -> ApiError:
    """501 for port-forward and proxy: nothing listens on a simulated port."""
    message = "kubesim simulates containers: no program listens behind their ports, so that nothing can be forwarded to them"
    return ApiError(501, "NotImplemented", message)


def _ending(code: int) -> dict[str, Any]:
    """The Status of a command that has ended."""
    if not code:
        return SUCCESS
    message = f"command terminated with non-zero exit code: exit status {code}"
    causes = [{"reason": "ExitCode", "message": str(code)}]
    return {"metadata": {}, "status": "Failure", "message": message, "reason": "NonZeroExitCode", "details": {"causes": causes}}


class Input:
    """The standard input of a command: what comes on its channel, until that is closed (version 5) or the client goes away."""

    def __init__(self, receive: Receive) -> None:
        self._receive = receive

    async def next(self) -> bytes | None:
        """The next piece, None at the end."""
        while True:
            message = await self._receive()
            data = message.get("bytes") or (message.get("text") or "").encode()
            if message["type"] == "websocket.disconnect" or data == bytes((CLOSE, STDIN)):
                return None
            if data[:1] == bytes((STDIN,)):
                return bytes(data[1:])

    async def all(self) -> bytes:
        """Everything. Raises ApiError 413 when it is too much."""
        parts, size = [], 0
        while (data := await self.next()) is not None:
            parts.append(data)
            size += len(data)
            if size > WRITTEN_BYTES_MAX:
                raise too_large(f"limit is {WRITTEN_BYTES_MAX}")
        return b"".join(parts)


async def _until_gone(receive: Receive) -> None:
    while (await receive())["type"] != "websocket.disconnect":
        pass
