"""The interface between etcd's API and its transports: gRPC, the JSON gateway and WebSockets.

For each call, the transport supplies a ``Sink`` and gets an ``Exchange`` from ``opener_of``. It passes the client's messages to the
exchange, which sends the responses to the sink. The transports therefore differ only in their framing.

``context`` is the etcd member that serves the call, ``call`` has the gRPC metadata, and a ``Fields`` is a decoded protobuf message.
"""

from functools import partial
from typing import Any, cast

from kubesim._core.etcd.calls import KvCall
from kubesim.etcd.api import concurrency
from kubesim.etcd.api.calls import Future, Task, start
from kubesim.etcd.api.context import Call, Context, Opener
from kubesim.etcd.api.kv import KIND_BY_PATH
from kubesim.etcd.api.lease_stream import LeaseStream
from kubesim.etcd.api.range_stream import stream_range
from kubesim.etcd.api.server import KEEP_ALIVE, OBSERVE, RANGE_STREAM, SNAPSHOT, WATCH, unary
from kubesim.etcd.api.snapshot_stream import SnapshotStream
from kubesim.etcd.api.transport import Exchange, Sink
from kubesim.etcd.api.watch_stream import WatchStream
from kubesim.etcd.unavailable import NoLeader
from kubesim.etcd.wire.codec import Fields
from kubesim.etcd.wire.schema import Method

NO_LEADER_ELECTIONS = 3  # streams that require a leader end after this many election timeouts without one


class UnaryExchange(Exchange):
    """A call with one request and one response."""

    def __init__(self, context: Context, call: Call, method: Method, sink: Sink) -> None:
        self._sink = sink
        self._context = context
        self._call = call
        self._method = method
        self._message: Fields | None = None
        self._task: Task | None = None

    def receive(self, message: Fields) -> None:
        """Store the request until ``half_close``."""
        self._message = message

    def half_close(self) -> None:
        """Start the call, now that the request is complete."""
        message, self._message = self._message, None
        self._task = start(unary(self._context, self._call, self._method, message or {}), self._done)

    def _done(self, response: Any, error: Exception | None) -> None:
        if error is None:
            self._sink.send(response)
        self._sink.end(error)

    def close(self) -> None:
        """Cancel the call."""
        if self._task is not None:
            self._task.cancel()


class ObserveExchange(UnaryExchange):
    """An Observe stream, which has one request, and reports each change of an election's leader."""

    def half_close(self) -> None:
        """Start observing, now that the request is complete."""
        coroutine = concurrency.observe(self._context, self._call, self._message or {}, self._sink.send)
        self._task = start(coroutine, lambda _, error: self._sink.end(error))


class RangeExchange(UnaryExchange):
    """A RangeStream, which has one request, and waits whenever the send buffer is full."""

    _drained: Future | None = None

    def half_close(self) -> None:
        """Start reading, now that the request is complete."""
        coroutine = stream_range(self._context, self._call, self._message or {}, self._send)
        self._task = start(coroutine, lambda _, error: self._sink.end(error))

    async def _send(self, message: Fields) -> None:
        self._sink.send(message)
        if self._sink.is_full():
            self._drained = Future()
            await self._drained

    def resume(self) -> None:
        """Read the next chunk."""
        if self._drained is not None:
            self._drained.resolve()


def opener_of(context: Context, method: Method) -> Opener:
    """Return the function that begins a call of a method. That raises NotSupportedForLearner, NoLeader, or an authentication error."""
    if method.path in KIND_BY_PATH:
        opener = partial(KvCall, context, KIND_BY_PATH[method.path])
        return context.tap(method, cast(Opener, opener))  # a compiled class cannot derive from ``Exchange``
    return context.tap(method, partial(_open_call, context, method))


def _open_call(context: Context, method: Method, call: Call, sink: Sink) -> Exchange:
    if not method.has_response_stream:
        return UnaryExchange(context, call, method, sink)
    context.check_member(call, serves_learner=method.path == SNAPSHOT)
    if method.path == WATCH:
        return WatchStream(context, call, sink.send, sink.is_full)
    if method.path == KEEP_ALIVE:
        return LeaseStream(context, call, sink.send, sink.end)
    if method.path == RANGE_STREAM:
        return RangeExchange(context, call, method, sink)
    if method.path == OBSERVE:
        return ObserveExchange(context, call, method, sink)
    context.require_admin(call)
    return SnapshotStream(context, sink)


class LeaderMonitor:
    """Ends the streams that require a leader, once the member has had none for three election timeouts."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._sinks: dict[Sink, None] = {}
        self._leaderless_count = 0  # consecutive checks that found no leader
        self._timer = 0  # the timer of the next check, or 0

    def add(self, sink: Sink) -> None:
        """Monitor a stream."""
        self._sinks[sink] = None
        if not self._timer:
            self._leaderless_count = 0
            self._schedule()

    def drop(self, sink: Sink) -> None:
        """Stop monitoring a stream."""
        self._sinks.pop(sink, None)

    def _schedule(self) -> None:
        """Schedule the next check. It is a background timer, which does not keep the simulation from counting as idle."""
        member = self._context.member
        self._timer = member.after_background(member.settings.election_ns, self._check)

    def _check(self) -> None:
        self._timer = 0
        leader_id = self._context.member.node.raft.lead  # 0 if the member knows no leader
        self._leaderless_count = 0 if leader_id else self._leaderless_count + 1
        if self._leaderless_count >= NO_LEADER_ELECTIONS:
            for sink in list(self._sinks):
                sink.end(NoLeader())
        if self._sinks:
            self._schedule()
