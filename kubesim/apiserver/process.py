"""One apiserver of a multi-host control plane. It serves clients on the simulated network, and is itself a client of the etcd quorum.

It reads from a replica of etcd, which it lists once and then updates from a watch. The replica can lag, but that only costs time:

- A write is prepared against the replica and committed by compare-and-put. If it is rejected before anything was written, it runs once more
  after the replica has caught up.
- A get or list first waits until the replica has reached etcd's current revision, like upstream's consistent reads from the cache.
- A watch from a revision that the replica has not reached waits for it.

``client/network_link.py`` describes the messages.

Upstream: apiserver/pkg/storage/etcd3/store.go (GuaranteedUpdate), cacher.go (ConsistentListFromCache, waitUntilFreshAndBlock).
"""

from collections.abc import Callable
from typing import Any

from kubesim._core.store.records import Change
from kubesim.api.errors import ApiError
from kubesim.apiserver.bootstrap import bootstrap_requests
from kubesim.apiserver.driver import Hops
from kubesim.apiserver.replica import Replica
from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer
from kubesim.apiserver.standing import STANDING
from kubesim.apiserver.watch_cache import Watch
from kubesim.etcd.client import EtcdClient
from kubesim.etcd.client import Watch as EtcdWatch
from kubesim.etcd.gathering import Gathering
from kubesim.kernel.loop import Kernel
from kubesim.kernel.network import Network
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.wake import Wakeup

ALL = (b"\0", b"\0")  # the range of all keys
FRESH_NS_MAX = 3 * SECOND  # how long a watch waits for the replica to reach its revision
START_AGAIN_NS = 500 * MILLISECOND
Key = tuple[str, Any]  # (the host that a message came from, the connection)


class ApiProcess:
    """The apiserver process on ``host``. At each start, ``make_server(replica, name)`` creates its ``ApiServer``."""

    def __init__(
        self,
        kernel: Kernel,
        network: Network,
        host: str,
        etcd: EtcdClient,
        make_server: Callable[[Replica, str], ApiServer],
        on_serve: Callable[[Hops], object] = lambda hops: None,
    ) -> None:
        self.kernel = kernel
        self.host = host
        self.etcd = etcd
        self._writes = Gathering(kernel, etcd)
        self.submit = self._writes.submit
        self.server: ApiServer | None = None  # None: not ready
        self.is_running = False
        self.request_count = 0
        self.read_leases: Callable[[Any], Any] = lambda outcome: outcome  # adjusts the response to a get or a list of Leases
        self._network = network
        self._make_server = make_server
        self._on_serve = on_serve  # gets the network path of a request before each of its steps
        self.epoch = 0
        self._replica: Replica
        self._feed: EtcdWatch | None = None
        self._watches: dict[Key, dict[int, _Stream]] = {}
        self._waiting: list[tuple[int, Callable[[], object]]] = []  # callbacks, each with the replica revision that it waits for
        self._counts: dict[Key, tuple[int, int]] = {}  # messages received and sent
        self._answers: dict[Key, list[tuple[Any, ...]]] = {}
        self._flush = Wakeup(kernel, self._send_answers)
        self._paused: list[tuple[str, tuple[Any, ...]]] | None = None
        network.add_host(host, self.receive)

    # -- starting and stopping

    def start(self) -> None:
        """Start. It serves requests once the replica is filled and the bootstrap objects exist."""
        if not self.is_running:
            self._network.announce_fault()
            self.is_running = True
            self._fill()

    def stop(self, power_lost: bool = False) -> None:
        """Stop at once. Connections are reset, unless the host has lost power; clients then notice only by timeout."""
        self._network.announce_fault()
        self.is_running = False
        if self.server is not None:
            self.server.api_services.stop()
        self.server = None
        self.epoch += 1
        if self._feed is not None:
            self._feed.cancel()
            self._feed = None
        watches, self._watches, self._counts = self._watches, {}, {}
        self._waiting, self._answers, self._paused = [], {}, None
        self._writes.clear()
        if not power_lost:
            for source, connection in watches:
                self._network.send(self.host, source, ("closed", connection))

    def pause(self) -> None:
        """Freeze, as SIGSTOP does. Incoming messages are queued."""
        self._network.announce_fault()
        if self.is_running and self._paused is None:
            self._paused = []

    def resume(self) -> None:
        """Handle the queued messages and callbacks."""
        held, self._paused = self._paused or [], None
        for source, message in held:
            if source:
                self.receive(source, message)
            else:
                self.enter(*message)

    def enter(self, function: Callable[..., object], *arguments: Any) -> None:
        """Run a callback now, or at ``resume`` if the process is paused. It is dropped if the process stops first."""
        if self._paused is not None:
            self._paused.append(("", (function, *arguments)))
        else:
            function(*arguments)

    def _fill(self) -> None:
        epoch = self.epoch

        def done(answer: Any, error: Exception | None) -> None:
            if epoch == self.epoch:
                self.enter(self._filled, epoch, answer, error)

        self.etcd.submit(("range", *ALL), done)

    def _filled(self, epoch: int, answer: Any, error: Exception | None) -> None:
        if epoch != self.epoch:
            return
        if error is not None:
            self.kernel.after(START_AGAIN_NS, self._fill_again, epoch)
            return
        self._replica = Replica(lambda request: self.etcd.submit(request, lambda answer, error: None))
        if answer.kvs:
            self._replica.fill(answer.kvs, answer.revision)
        # A restarted process draws other names and uids than the one before.
        server = self._make_server(self._replica, self.host if epoch == 0 else f"{self.host}#{epoch}")
        server.quorum = self
        server.custom_resources.start()
        server.api_services.start()
        self._feed = self.etcd.watch(*ALL, self._replica.store.revision + 1, self._change_handler(epoch), self._feed_end_handler(epoch))
        self._bootstrap(epoch, server, list(bootstrap_requests()))

    def _fill_again(self, epoch: int) -> None:
        if epoch == self.epoch:
            self._fill()

    def _bootstrap(self, epoch: int, server: ApiServer, left: list[Request]) -> None:
        """Create the bootstrap objects one after another, ignoring those that exist."""
        if epoch != self.epoch:
            return
        if not left:
            self.server = server
            return

        def done(outcome: Any) -> None:
            if isinstance(outcome, ApiError) and outcome.code >= 500:
                self.kernel.after(START_AGAIN_NS, self._bootstrap, epoch, server, left)
            else:
                self._bootstrap(epoch, server, left[1:])

        server.submit(left[0], done)

    def _change_handler(self, epoch: int) -> Callable[[Any, int], object]:
        def follow(changes: list[Change], revision: int) -> None:
            if epoch == self.epoch:
                self.enter(self._apply_changes, epoch, changes)

        return follow

    def _apply_changes(self, epoch: int, changes: list[Change]) -> None:
        if epoch != self.epoch:
            return
        self._replica.store.follow(changes)
        if self.server is not None and changes:
            self.server.followed()
        self._wake()

    def _feed_end_handler(self, epoch: int) -> Callable[[Exception], object]:
        def ended(error: Exception) -> None:
            if epoch == self.epoch:  # the watch's revision was compacted, so the replica must be listed again
                self.enter(self._restart)

        return ended

    def _restart(self) -> None:
        self.stop()
        self.start()

    # -- skipping idle time

    @property
    def is_idle(self) -> bool:
        """Whether it is serving, and has no waiting request and nothing to send."""
        return self.server is not None and self._paused is None and not self._waiting and not self._answers

    def message_counts(self, key: Key) -> tuple[int, int] | None:
        """How many messages it has received and sent on a connection; None for an unknown one."""
        return self._counts.get(key)

    def suspend_timers(self, written_revision: int) -> None:
        """Stop its periodic requests to etcd. Compaction goes on until it has reached ``written_revision``."""
        self.etcd.suspend_timers()
        if self.server is not None and self._replica.store.compact_revision >= written_revision:
            self.server.compactor.timer.suspend()

    def resume_timers(self) -> None:
        """Undo ``suspend_timers``."""
        self.etcd.resume_timers()
        if self.server is not None:
            self.server.compactor.timer.resume(self.server.compactor.interval_ns)

    # -- messages

    def receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Handle a message from a client or the load balancer."""
        if self._paused is not None:
            self._paused.append((source, message))
            return
        kind = message[0]
        if kind == "health":
            self._check_health(source, message[1])
        elif kind == "close":
            self._close_connection((source, message[1]))
        elif kind == "c":
            key = (source, message[1])
            how, parts = message[2]
            if self.server is None:
                self._network.send(self.host, source, ("refused" if how == "open" else "closed", message[1]))
            elif how != "open" and key not in self._watches:
                self._network.send(self.host, source, ("closed", message[1]))
            else:
                self._watches.setdefault(key, {})
                received, sent = self._counts.get(key, (0, 0))
                self._counts[key] = (received + 1, sent)
                client = key[1][0] if isinstance(key[1], tuple) else source
                hops = (client, source, self.host) if client != source else (client, self.host)
                for part in parts:
                    self._handle(key, part, hops)

    def _handle(self, key: Key, part: tuple[Any, ...], hops: Hops) -> None:
        if self.server is None:
            return  # an earlier part of this message has stopped the process
        if part[0] == "request":
            number = part[1]
            self.request_count += 1
            self._submit(part[2], lambda outcome: self.answer(key, ("answer", number, outcome)), hops)
        elif part[0] == "watch":
            self._open_watch(key, *part[1:])
        else:
            received, sent = self._counts[key]
            self.answer(key, ("pong", received == part[1], sent + 1))

    def _submit(self, request: Request, done: Callable[[Any], object], hops: Hops = ()) -> None:
        assert self.server is not None
        if request.resource in STANDING and request.verb in ("get", "list"):
            self.server.submit(request, lambda outcome: done(self.read_leases(outcome)), hops)
        else:
            self.server.submit(request, done, hops)

    def answer(self, key: Key, part: tuple[Any, ...]) -> None:
        """Add a part to the next message to a client. Parts that would arrive in the same instant travel together."""
        if key in self._watches:
            answers, flush = self._answers.get(key), self._flush
            if answers is None:
                self._answers[key] = [part]
            else:
                answers.append(part)
            if not flush.is_set:
                flush.delay_ns = self._network.linger_ns(self.host, key[0])
                flush.set()

    def _send_answers(self) -> None:
        answers, self._answers = self._answers, {}
        for (source, connection), parts in answers.items():
            received, sent = self._counts[source, connection]
            self._counts[source, connection] = (received, sent + 1)
            self._network.send(self.host, source, ("s", connection, parts))

    def _check_health(self, source: str, number: int) -> None:
        if self.server is None:
            self._network.send(self.host, source, ("healthy", number, False))
            return

        def done(answer: Any, error: Exception | None) -> None:
            self._network.send(self.host, source, ("healthy", number, error is None))

        self.etcd.submit(("get", b"health"), done)

    # -- waiting for the replica

    def when_at(self, revision: int, function: Callable[[], object]) -> None:
        """Call ``function`` once the replica has reached ``revision``."""
        if self._replica.store.revision >= revision:
            function()
        else:
            self._waiting.append((revision, function))

    def _wake(self) -> None:
        if self._waiting:
            revision = self._replica.store.revision
            ready = [function for wanted, function in self._waiting if wanted <= revision]
            self._waiting = [(wanted, function) for wanted, function in self._waiting if wanted > revision]
            for function in ready:
                function()

    def when_fresh(self, function: Callable[[Exception | None], object]) -> None:
        """Call ``function(None)`` once the replica has every write that etcd has acknowledged by now, or ``function(error)`` without a
        quorum.
        """
        epoch = self.epoch

        def done(answer: Any, error: Exception | None) -> None:
            if epoch == self.epoch:
                self.enter(known, answer, error)

        def known(answer: Any, error: Exception | None) -> None:
            if error is not None:
                function(error)
            else:
                self.when_at(answer.revision, lambda: function(None))

        self.etcd.submit(("range", b"\0", None, 0, 1), done)

    # -- watches

    def _open_watch(self, key: Key, number: int, resource: str, selection: dict[str, str], revision: int | None) -> None:
        known = self._watches[key].pop(number, None)
        if known is not None:
            known.watch.cancel()
        if revision is None:
            self._list(key, number, resource, selection)
            return
        server = self.server
        waited = [False]

        def go() -> None:
            waited[0] = True
            if key in self._watches and self.server is server:
                self._watch(key, number, resource, selection, revision)

        self.when_at(revision, go)
        if not waited[0]:
            self.kernel.after(FRESH_NS_MAX, self._fail_if_still_ahead, key, number, waited)

    def _fail_if_still_ahead(self, key: Key, number: int, waited: list[bool]) -> None:
        if not waited[0]:
            waited[0] = True
            self.answer(key, ("watch_failed", number, ApiError(504, "Timeout", "Too large resource version")))

    def _list(self, key: Key, number: int, resource: str, selection: dict[str, str]) -> None:
        options = {"labelSelector": selection["label_selector"], "fieldSelector": selection["field_selector"]}
        request = Request("list", resource, selection["namespace"], options={name: text for name, text in options.items() if text})

        def listed(outcome: Any) -> None:
            if key not in self._watches:
                return
            if isinstance(outcome, ApiError):
                self.answer(key, ("watch_failed", number, outcome))
                return
            revision = int(outcome["metadata"]["resourceVersion"])
            self.answer(key, ("list", number, outcome["items"], revision))
            self._watch(key, number, resource, selection, revision)

        self._submit(request, listed)

    def _watch(self, key: Key, number: int, resource: str, selection: dict[str, str], revision: int) -> None:
        server = self.server
        if server is None:
            return
        stream = _Stream(self, key, number)
        try:
            stream.watch = server.watch(resource, revision=revision, on_ready=stream.ready, **selection)
        except ApiError as error:
            self.answer(key, ("watch_failed", number, error))
            return
        self._watches[key][number] = stream

    def _close_connection(self, key: Key) -> None:
        for stream in self._watches.pop(key, {}).values():
            stream.watch.cancel()
        self._counts.pop(key, None)
        self._answers.pop(key, None)

    @property
    def revision(self) -> int:
        """The revision of the replica."""
        return self._replica.store.revision

    def told(self, hops: Hops) -> None:
        """Report the network path of the request whose next step is about to run."""
        self._on_serve(hops)


class _Stream:
    """An open watch of a client. The events of one instant are sent as one part."""

    __slots__ = ("count", "key", "number", "process", "wakeup", "watch")

    def __init__(self, process: ApiProcess, key: Key, number: int) -> None:
        self.process = process
        self.key = key
        self.number = number
        self.count = 0
        self.watch: Watch
        self.wakeup = Wakeup(process.kernel, self.send)

    def ready(self) -> None:
        """Schedule a ``send``, because the watch has events."""
        self.wakeup.set()

    def send(self) -> None:
        """Send the pending events, or the error that has ended the watch."""
        process = self.process
        if process.server is None or process._watches.get(self.key, {}).get(self.number) is not self:
            return
        try:
            events = self.watch.take()
        except ApiError as error:
            del process._watches[self.key][self.number]
            process.answer(self.key, ("watch_failed", self.number, error))
            return
        self.count += 1
        process.answer(self.key, ("events", self.number, self.count, events, events[-1].revision if events else 0))
