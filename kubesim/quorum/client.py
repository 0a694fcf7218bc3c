"""A client of a quorum, whose calls block in virtual time."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from typing import Any

from kubesim._core.kernel.agenda import TIME_NS_MAX
from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import FutureRevision
from kubesim.etcd.library.errors import OutcomeUnknown, Unavailable
from kubesim.etcd.library.keyspace import Keyspace
from kubesim.etcd.library.watch import Feed
from kubesim.etcd.requests import Request
from kubesim.etcd.unavailable import DEADLINE_EXCEEDED, UNAVAILABLE, ClusterError, LearnerRefuses, ProposalDropped, TooManyRequests
from kubesim.quorum.checks.operations import describe, is_read
from kubesim.quorum.checks.watches import WatchRecord
from kubesim.quorum.client_host import ClientHost
from kubesim.quorum.environment import Environment

Outcome = tuple[Any, Exception | None]


class Client(Keyspace):
    """The methods of ``Store`` on a quorum. A call lets virtual time pass until the response arrives, or the timeout.

    It sends to its members in turn, and skips those that it cannot reach or that have no leader. A read is retried, and so is a write
    that no member has accepted. Without a response a call raises ``Unavailable``, or ``OutcomeUnknown`` if it may have taken effect.

    Attributes:
        name (str): The name of its host, for faults.
    """

    __slots__ = ("_connection", "_environment", "_host", "_is_serializable", "name")

    def __init__(self, environment: Environment, host: ClientHost, endpoints: list[str], timeout_ns: int, serializable: bool) -> None:
        self.name = host.name
        self._environment = environment
        self._host = host
        self._connection = host.connect(endpoints, timeout_ns)
        self._is_serializable = serializable

    def __repr__(self) -> str:
        return f"<Client {self.name}>"

    def _execute(self, request: Request) -> Any:
        environment = self._environment
        environment.admit(request)

        def send(done: Callable[[Outcome], None]) -> None:
            def returned(response: Any, error: Exception | None) -> None:
                done((response, error))

            history, is_local = environment.history, self._is_serializable and is_read(request)
            callback = returned if history is None else history.record(self.name, request, returned, is_local)
            self._connection.submit(request, callback, is_local)

        response, error = environment.driver.wait(send)
        if error is not None:
            raise_for(request, error)
        return environment.exported(response)

    def _feed(self, key: bytes, range_end: bytes | None, revision: int) -> Feed:
        """A read fixes the first revision, or finds that it was compacted, before the call returns."""
        if revision:
            with suppress(FutureRevision):
                self._execute(("range", key, None, revision, 0))
        start_revision = revision or self.revision + 1
        with self._environment.driver.exclusive():
            return _ClientFeed(self, WatchRecord(key, range_end, start_revision))


def raise_for(request: Request, error: Exception) -> None:
    """Raise the error that a user gets for etcd's."""
    if not isinstance(error, ClusterError) or not _is_transient(error):
        raise copy(error)  # the original stays in the history, without a traceback
    what = describe(request)
    if error.is_unknown and not is_read(request) and request[0] != "time_to_live":
        raise OutcomeUnknown(f"{what}: the outcome is unknown ({error}). It may have taken effect, or may do so later") from error
    raise Unavailable(f"{what}: the quorum is unavailable ({error}). The request had no effect") from error


def _is_transient(error: ClusterError) -> bool:
    return error.code in (UNAVAILABLE, DEADLINE_EXCEEDED) or isinstance(error, ProposalDropped | TooManyRequests | LearnerRefuses)


class _ClientFeed:
    """Buffers the events of a watch, which moves to another member when its own fails."""

    def __init__(self, client: Client, record: WatchRecord) -> None:
        self._environment = environment = client._environment
        self._host = client._host
        self._timeout_ns = client._connection.timeout_ns
        self._record = record
        self._events: list[KeyValue] = []
        self._waiters: list[Callable[[None], None]] = []
        self._error: Exception | None = None
        self._is_cancelled = False
        self._watch = client._connection.watch(record.key, record.range_end, record.start_revision, self._received, self._ended)
        if environment.history is not None:
            environment.history.watches.append(record)
        if environment.process_name() == self._host.name:
            self._host.on_kill[self.cancel] = None

    def _received(self, changes: Sequence[KeyValue], revision: int) -> None:
        if self._environment.history is not None:
            self._record.received(changes, revision)
        if changes:
            self._events += changes
            self._wake()

    def _ended(self, error: Exception) -> None:
        self._record.ended(error)
        self._error = error
        self._wake()

    def _wake(self) -> None:
        waiters, self._waiters = self._waiters, []
        for done in waiters:
            done(None)

    def _when_ready(self, done: Callable[[None], None]) -> None:
        self._waiters.append(done)
        if self._events or self._error is not None or self._is_cancelled:
            self._wake()

    def take(self, timeout_ns: int | None) -> list[KeyValue]:
        """Return the new events. Without a timeout, a spawned function waits for ever, and other callers as long as for a request."""
        environment = self._environment
        if timeout_ns is None and environment.process_name() is None:
            timeout_ns = self._timeout_ns
        if timeout_ns != 0:
            self._wait(None if timeout_ns is None else min(timeout_ns, TIME_NS_MAX - environment.kernel.now_ns))
        with environment.driver.exclusive():
            events, self._events = self._events, []
        if not events and self._error is not None:
            raise copy(self._error)
        return environment.exported(events)

    def _wait(self, timeout_ns: int | None) -> None:
        """A TimeoutError before the deadline is not the timeout, but the exception of a spawned function."""
        kernel = self._environment.kernel
        start_ns = kernel.now_ns
        try:
            self._environment.driver.wait(self._when_ready, timeout_ns)
        except TimeoutError:
            if timeout_ns is None or kernel.now_ns < start_ns + timeout_ns:
                raise

    def cancel(self) -> None:
        """Deliver nothing more."""
        with self._environment.driver.exclusive():
            self._is_cancelled = True
            self._events = []
            self._host.on_kill.pop(self.cancel, None)
            self._watch.cancel()
            self._wake()
