"""The requests of a program on their way to the apiserver: counted, and held while it is paused. Also the order of its watch events."""

import asyncio
import select
from collections.abc import Callable, Iterator, MutableMapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from operator import itemgetter
from typing import Any

from kubesim.cluster.custom.progress import Progress
from kubesim.server.apiserver.app import Receive, Scope, Send
from kubesim.server.operators.gateway import Gateway

SELECT_DESCRIPTORS_MAX = 1024
Callbacks = list[Callable[[], object]]


class Requests:
    """Takes over ``gateway.serve``.

    Attributes:
        count: The requests so far.
        news_count: Those that differ from all others since the last change of the cluster, except for Leases.
    """

    def __init__(self, gateway: Gateway, progress: Progress, is_in_webhook: Callable[[], bool]) -> None:
        self.count = self.news_count = 0
        self._gateway = gateway
        self._progress = progress
        self._is_in_webhook = is_in_webhook
        self._seen: set[tuple[str, str]] = set()
        self._seen_count = -1  # the progress count to which ``_seen`` belongs
        self._hold_count = 0
        self._released = asyncio.Event()
        self._current: ContextVar[Callbacks | None] = ContextVar("request", default=None)
        self._first_writes: dict[str, int] = {}  # plural -> the revision of its first write that has not been sent
        self._outbox: list[tuple[int, asyncio.Future[None]]] | None = None
        gateway.serve = self._serve

    @property
    def current(self) -> Callbacks | None:
        """While a write of the program is being handled, the functions to call at its end."""
        return self._current.get()

    @property
    def is_held(self) -> bool:
        """Whether the program is paused."""
        return self._hold_count > 0

    @property
    def is_any_open(self) -> bool:
        """Whether it waits for a response, other than of a watch."""
        return self._gateway.open_count > len(self._gateway.app.streams)

    def hold(self) -> None:
        """Stop its watches, and let its requests wait. It keeps its Leases and answers webhooks, as a second replica would."""
        self._hold_count += 1
        self._released.clear()
        for stream in self._gateway.app.streams:
            stream.freeze()

    def release(self) -> None:
        """Undo ``hold``. A watch that has missed events expires, so the program lists again and sees only the last state."""
        self._hold_count -= 1
        if not self._hold_count:
            self._released.set()
            for stream in self._gateway.app.streams:
                stream.thaw()

    def on_write(self, resource: str, revision: int) -> None:
        """Note a write, which watches may have to send."""
        self._first_writes.setdefault(resource.partition(".")[0], revision)

    @contextmanager
    def events_in_order(self) -> Iterator[None]:
        """Let each watch wait for ``send_next_events``.

        Events that arrive together race in the program's informers. Its requests would then differ between runs, and faults are placed by
        counting those.
        """
        self._outbox = []
        try:
            yield
        finally:
            while self.send_next_events():
                pass
            self._outbox = None

    def send_next_events(self) -> bool:
        """Release the watch with the oldest events; False if none waits."""
        if not self._outbox:
            return False
        self._outbox.sort(key=itemgetter(0))
        turn = self._outbox.pop(0)[1]
        if not turn.done():
            turn.set_result(None)
        return True

    async def _send_in_order(self, plural: str, send: Send, message: MutableMapping[str, Any]) -> None:
        if self._outbox is not None and message.get("body") and plural in self._first_writes:
            turn = self._gateway.loop.create_future()
            self._outbox.append((self._first_writes[plural], turn))
            await turn
            self._first_writes.pop(plural, None)
        await send(message)

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        method, is_lease = scope.get("method", "GET"), scope["path"].startswith("/apis/coordination.k8s.io/")
        self.count += 1
        if not is_lease:
            self._note(method, scope["path"])
        is_watch = scope["type"] == "http" and b"watch=" in scope["query_string"]
        if is_watch:
            send = partial(self._send_in_order, scope["path"].rpartition("/")[2], send)
        is_for_webhook = method == "GET" and not is_watch and self._is_in_webhook()
        if self.is_held and not is_lease and not is_for_webhook:
            await self._released.wait()
        at_end: Callbacks = []
        token = self._current.set(None if method == "GET" else at_end)
        try:
            await self._gateway.app(scope, receive, send)
        finally:
            self._current.reset(token)
            for function in at_end:
                function()

    def _note(self, method: str, path: str) -> None:
        if self._seen_count != self._progress.count:
            self._seen_count, self._seen = self._progress.count, set()
        self.news_count += (method, path) not in self._seen
        self._seen.add((method, path))


def wait_for_traffic(loop: asyncio.AbstractEventLoop, seconds: float) -> bool:
    """Sleep until a socket of a loop is ready, at most for ``seconds``. The loop's own selector cannot wait for less than 1 ms."""
    descriptor = vars(loop)["_selector"].fileno()
    if descriptor >= SELECT_DESCRIPTORS_MAX:
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(seconds * 1000))
    return bool(select.select([descriptor], [], [], seconds)[0])
