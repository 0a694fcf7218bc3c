"""The etcd client that ``Quorum.client`` returns.

The client wraps the callback-based ``EtcdClient`` in calls that block while virtual time passes. Each call is recorded in the quorum's
history, which ``Quorum.check`` verifies. A *spawned function* is user code that ``Quorum.spawn`` runs concurrently on a simulated host.

The ``Environment`` is what the clients of a quorum share. Its ``process_name()`` names the spawned function that is calling, or is None.
Its ``driver`` runs the simulation: ``wait`` does so until a callback is called, and ``exclusive`` keeps other threads from running it.
"""

from collections.abc import Callable, Sequence
from copy import copy
from functools import partial
from typing import Any

from kubesim._core.kernel.event_queue import TIME_NS_MAX
from kubesim._core.store.records import KeyValue
from kubesim.etcd.library.errors import OutcomeUnknown, Unavailable
from kubesim.etcd.library.keyspace import Keyspace
from kubesim.etcd.library.watch import Feed
from kubesim.etcd.requests import Request, TimeToLive
from kubesim.etcd.unavailable import (
    DEADLINE_EXCEEDED,
    UNAVAILABLE,
    ClusterError,
    NoLeader,
    NotSupportedForLearner,
    ProposalDropped,
    TooManyRequests,
)
from kubesim.quorum.checks.operations import describe, is_read
from kubesim.quorum.checks.watches import WatchRecord
from kubesim.quorum.client_host import ClientHost
from kubesim.quorum.environment import Environment

Outcome = tuple[Any, Exception | None]  # (response, error)


class Client(Keyspace):
    """A client of a quorum, with the same methods as ``Store``. A call advances virtual time until the response arrives or it times out.

    The client uses the members in round robin order. Unless it is like etcd's Go client (``clientv3``), it skips those that it cannot reach
    or that have no leader. It retries reads, the requests of leases, and writes that no member has accepted. A call without a response
    raises ``Unavailable``, or ``OutcomeUnknown`` if it may have taken effect.

    Attributes:
        name (str): The name of the client's host, by which fault methods refer to it.
    """

    __slots__ = ("_connection", "_environment", "_host", "_is_serializable", "name")

    def __init__(
        self, environment: Environment, host: ClientHost, endpoints: list[str], timeout_ns: int, serializable: bool, clientv3: bool = False
    ) -> None:
        self.name = host.name
        self._environment = environment
        self._host = host
        self._connection = host.connect(endpoints, timeout_ns, clientv3)
        self._is_serializable = serializable

    def __repr__(self) -> str:
        return f"<Client {self.name}>"

    def _execute(self, request: Request) -> Any:
        environment = self._environment
        environment.admit(request)  # raises ValueError if clients may not send this request

        def send(done: Callable[[Outcome], None]) -> None:
            def on_response(response: Any, error: Exception | None) -> None:
                done((response, error))

            history = environment.history
            is_serializable = self._is_serializable and is_read(request)
            callback = on_response if history is None else history.record(self.name, request, on_response, is_serializable)
            self._connection.submit(request, callback, is_serializable)

        response, error = environment.driver.wait(send)
        if error is not None:
            raise_user_error(request, error)
        return environment.to_user_form(response)  # converted to the form that users get

    def _feed(self, key: bytes, range_end: bytes | None, revision: int, require_leader: bool) -> Feed:
        """Start a watch, and wait until a member has confirmed it, as etcd's Go client does. That needs no leader."""
        with self._environment.driver.exclusive():
            feed = _ClientFeed(self, key, range_end, revision, require_leader)
        try:
            feed.await_confirmation()
        except BaseException:
            feed.cancel()
            raise
        return feed


def raise_user_error(request: Request, error: Exception) -> None:
    """Raise the user-facing exception for an etcd error. A transient error becomes ``Unavailable`` or ``OutcomeUnknown``."""
    if not isinstance(error, ClusterError) or not _is_transient(error):
        raise copy(error)  # the original stays in the history, without a traceback
    description = describe(request)
    if error.is_outcome_unknown and not is_read(request) and not isinstance(request, TimeToLive):
        raise OutcomeUnknown(f"{description}: the outcome is unknown ({error}). It may have taken effect, or may do so later") from error
    raise Unavailable(f"{description}: the quorum is unavailable ({error}). The request had no effect") from error


def _is_transient(error: ClusterError) -> bool:
    return error.code in (UNAVAILABLE, DEADLINE_EXCEEDED) or isinstance(error, ProposalDropped | TooManyRequests | NotSupportedForLearner)


class _ClientFeed:
    """Buffers the events of a client's watch until the user reads them."""

    def __init__(self, client: Client, key: bytes, range_end: bytes | None, revision: int, require_leader: bool) -> None:
        self._environment = environment = client._environment
        self._host = client._host
        self._timeout_ns = client._connection.timeout_ns
        self._record: WatchRecord | None = None  # None until a member has confirmed the watch, and so told its start revision
        self._events: list[KeyValue] = []
        self._waiters: list[Callable[[None], None]] = []
        self._error: Exception | None = None
        self._is_cancelled = False
        self._watch = client._connection.watch(key, range_end, revision, self._on_changes, self._on_end, require_leader)
        self._watch.on_open = self._on_open
        environment.traffic.on_watch(self._host.name, key, require_leader or client._connection.is_healthy is not None)
        if environment.process_name() == self._host.name:  # the caller is a spawned function, whose watch must end if it is killed
            self._host.on_kill[self.cancel] = None

    def await_confirmation(self) -> None:
        """Wait until a member serves the watch. Raises its refusal, such as Compacted, or Unavailable after the client's timeout."""
        self._wait(lambda: self._record is not None, self._timeout_ns)
        if self._record is None:
            with self._environment.driver.exclusive():
                self._note_end("no member has responded")
                self._error = self._error or Unavailable(
                    f"the watch of {self._watch.key!r}: the quorum is unavailable (no member has responded)"
                )
            raise copy(self._error)

    def _on_open(self, start_revision: int) -> None:
        if self._record is not None:  # it has moved to another member
            return
        self._record = WatchRecord(self._watch.key, self._watch.range_end, start_revision)
        if self._environment.history is not None:
            self._environment.history.begin_watch(self._host.name, self._record)
        self._wake()

    def _on_changes(self, changes: Sequence[KeyValue], revision: int) -> None:
        assert self._record is not None
        if self._environment.history is not None:
            self._record.received(changes, revision)
        self._record.revision = revision
        if changes:
            self._events += changes
            self._wake()

    def _on_end(self, error: Exception) -> None:
        record = self._record
        self._note_end(error)
        if isinstance(error, NoLeader) and record is None:
            error = Unavailable(f"the watch of {self._watch.key!r} was refused ({error})")
        elif isinstance(error, NoLeader) and record is not None:  # as the caller has asked for
            error = Unavailable(f"{record} has ended ({error}). Its events up to revision {record.revision} were delivered")
        elif record is not None:
            record.ended(error)
        self._error = error
        self._wake()

    def _note_end(self, cause: Exception | str) -> None:
        history = self._environment.history
        if history is None or self._error is not None or self._is_cancelled:  # only the first cause counts
            return
        if self._record is None:
            history.refuse_watch(self._host.name, self._watch.key, self._watch.range_end, cause)
        else:
            history.end_watch(self._host.name, self._record, cause)

    def _wake(self) -> None:
        waiters, self._waiters = self._waiters, []
        for done in waiters:
            done(None)

    def _when_ready(self, is_ready: Callable[[], bool], done: Callable[[None], None]) -> None:
        self._waiters.append(done)
        if is_ready() or self._error is not None or self._is_cancelled:
            self._wake()

    def take(self, timeout_ns: int | None) -> list[KeyValue]:
        """Wait for new events and return them.

        If ``timeout_ns`` is None, a spawned function waits indefinitely, and any other caller waits for the client's timeout.
        """
        environment = self._environment
        if timeout_ns is None and environment.process_name() is None:
            timeout_ns = self._timeout_ns
        if timeout_ns != 0:
            self._wait(lambda: bool(self._events), timeout_ns)
        with environment.driver.exclusive():
            events, self._events = self._events, []
        if not events and self._error is not None:
            raise copy(self._error)
        return environment.to_user_form(events)

    def _wait(self, is_ready: Callable[[], bool], timeout_ns: int | None) -> None:
        """Wait for ``is_ready``, for the end of the watch, or for the timeout.

        Spawned functions run meanwhile, and may raise a TimeoutError of their own. So one that comes before the deadline is re-raised.
        """
        kernel = self._environment.kernel
        start_ns = kernel.now_ns
        if timeout_ns is not None:
            timeout_ns = min(timeout_ns, TIME_NS_MAX - start_ns)
        try:
            self._environment.driver.wait(partial(self._when_ready, is_ready), timeout_ns)
        except TimeoutError:
            if timeout_ns is None or kernel.now_ns < start_ns + timeout_ns:
                raise

    def cancel(self) -> None:
        """Stop delivering events."""
        with self._environment.driver.exclusive():
            self._note_end("cancelled")
            self._is_cancelled = True
            self._events = []
            self._host.on_kill.pop(self.cancel, None)
            self._watch.cancel()
            self._wake()
