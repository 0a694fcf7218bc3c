"""Passes the calls of a quorum's real clients through its ``Traffic``, where a fault can hit them, and records their watches."""

from collections import deque
from collections.abc import Callable
from functools import partial

from kubesim._core.etcd.kv_messages import request_of
from kubesim._core.store.revision_store import Compacted
from kubesim.etcd.api.context import Call
from kubesim.etcd.api.server import WATCH
from kubesim.etcd.api.transport import Exchange, Sink
from kubesim.etcd.api.watch_stream import NO_WATCH_ID
from kubesim.etcd.members.member import Member
from kubesim.etcd.unavailable import ConnectionLost
from kubesim.etcd.wire.codec import Fields
from kubesim.etcd.wire.schema import Method
from kubesim.quorum.checks.history import History
from kubesim.quorum.checks.watches import WatchRecord
from kubesim.quorum.traffic import EVENT, Action, Channel, Message, Traffic, describe_txn

VERB_BY_METHOD = {
    "Range": "get", "RangeStream": "get", "Put": "put", "DeleteRange": "delete", "Txn": "txn", "Compact": "compact", "LeaseGrant": "grant",
    "LeaseKeepAlive": "keep-alive", "LeaseRevoke": "revoke", "LeaseTimeToLive": "time-to-live", "Lock": "lock", "Unlock": "unlock",
    "Campaign": "campaign", "Proclaim": "proclaim", "Resign": "resign", "Leader": "leader",
}  # fmt: skip


class WatchRecorder:
    """Follows the messages of one Watch stream, and adds a record for each of its watches to ``history``, for ``Quorum.check``."""

    def __init__(self, history: History, client: str) -> None:
        self._history = history
        self._client = client
        self._unconfirmed: deque[Fields] = deque()  # the requests to create a watch, which are answered in order
        self._records: dict[int, WatchRecord] = {}  # by watch ID
        self._fragments: list[Fields] = []  # the events of a response that is not complete yet

    def request(self, message: Fields) -> None:
        """Note a message of the client."""
        if "create_request" in message:
            self._unconfirmed.append(message["create_request"])

    def response(self, message: Fields) -> None:
        """Note a message of the member."""
        watch_id = message["watch_id"]
        if message.get("created"):
            self._create(watch_id, self._unconfirmed.popleft(), message)
        elif message.get("canceled"):
            if record := self._records.pop(watch_id, None):
                if message.get("compact_revision"):
                    record.ended(Compacted(record.revision + 1, message["compact_revision"]))
                self._history.end_watch(self._client, record, record.error or message.get("cancel_reason") or "cancelled")
        elif message.get("events"):
            self._fragments += message["events"]
            if not message.get("fragment"):
                self._record_events(self._records[watch_id])
        else:  # a progress notification, which promises that every event up to its revision was sent
            for record in self._records.values() if watch_id == NO_WATCH_ID else [self._records[watch_id]]:
                record.received((), message["header"]["revision"])

    def end(self, cause: Exception | str) -> None:
        """Note the end of the stream, which ends all its watches."""
        for record in self._records.values():
            self._history.end_watch(self._client, record, cause)
        for request in self._unconfirmed:
            self._history.refuse_watch(self._client, *_span_of(request), cause)
        self._records.clear()
        self._unconfirmed.clear()

    def _create(self, watch_id: int, request: Fields, response: Fields) -> None:
        if response.get("canceled"):
            self._history.refuse_watch(self._client, *_span_of(request), response.get("cancel_reason") or "cancelled")
            return
        start_revision = request.get("start_revision") or response["header"]["revision"] + 1
        record = WatchRecord(*_span_of(request), start_revision, request.get("filters", ()))
        self._records[watch_id] = record
        self._history.begin_watch(self._client, record)

    def _record_events(self, record: WatchRecord) -> None:
        """While a watch catches up, the header has the store's revision. So the batch is complete only up to its last event."""
        events, self._fragments = self._fragments, []
        changes = [event["kv"] for event in events]
        record.received(changes, changes[-1].revision, [event.get("prev_kv") for event in events])


def _span_of(request: Fields) -> tuple[bytes, bytes | None]:
    return request.get("key") or b"\0", request.get("range_end") or None


class TappedExchange(Exchange):
    """One call. It is the transport's exchange, and the sink of the member's own exchange, which ``open_call`` creates.

    ``as_client(action)`` runs an action of the member with ``host`` as the calling client.
    """

    def __init__(
        self,
        traffic: Traffic,
        history: History | None,
        member: Member,
        host: str,
        as_client: Callable[[Action], object],
        call: Call,
        method: Method,
        sink: Sink,
        open_call: Callable[[Sink], Exchange],
    ) -> None:
        self._sink = sink
        self._traffic = traffic
        self._member = member
        self._host = host
        self._method = method
        self._needs_leader = call.needs_leader
        self._watches = WatchRecorder(history, host) if history is not None and method.path == WATCH else None
        self._request: Fields = {}
        self._is_closed = False
        self._renewals_in_transit = 0
        self._after_renewals: list[Action] = []
        # A message that a fault has delayed is lost if the member has restarted meanwhile.
        self._run_in_member = partial(self._run_in_epoch, member.epoch, as_client)
        self._channel = Channel(partial(self._run_in_member, partial(self._end_call, ConnectionLost())))
        self._call = open_call(self)

    def _run_in_epoch(self, epoch: int, run: Callable[[Action], object], action: Action) -> None:
        if epoch == self._member.epoch:
            self._member.call_in_process(run, action)

    # -- from the client

    def receive(self, message: Fields) -> None:
        """Pass on a message of a stream. The request of any other call takes effect at ``half_close``."""
        if self._watches is not None:
            self._watches.request(message)
        if self._method.path == WATCH and "create_request" in message:
            self._traffic.on_watch(self._host, message["create_request"].get("key", b""), self._needs_leader)
        self._request = message
        if self._method.name == "LeaseKeepAlive":
            self._renewals_in_transit += 1
            self._pass_request(partial(self._receive_renewal, message))
        else:
            self._call.receive(message)

    def _receive_renewal(self, message: Fields) -> None:
        self._call.receive(message)
        self._renewals_in_transit -= 1
        while self._after_renewals and not self._renewals_in_transit:
            self._after_renewals.pop(0)()

    def _end_requests(self, end: Action) -> None:
        """The end of a stream must not overtake a renewal that a fault withholds, or the call would succeed without a response."""
        if self._renewals_in_transit:
            self._after_renewals.append(end)
        else:
            end()

    def half_close(self) -> None:
        """End the requests of a stream, or start a call that has one request."""
        if self._method.name == "LeaseKeepAlive":
            self._end_requests(self._call.half_close)
        else:
            self._pass_request(self._call.half_close)

    def _pass_request(self, action: Action) -> None:
        verb = VERB_BY_METHOD.get(self._method.name)
        if verb is None or self._traffic.listener is None:
            action()
            return
        request = self._request
        key = request.get("key") or request.get("name") or request.get("leader", {}).get("name", b"")
        if verb == "txn":
            verb, key = describe_txn(request_of("txn", request))
        self._traffic.pass_on(Message(self._host, self._member.name, verb, key, self._channel, partial(self._run_in_member, action)))

    def resume(self) -> None:
        """Continue sending."""
        self._call.resume()

    def close(self) -> None:
        """Abandon the call."""
        self._is_closed = True
        if self._watches is not None:
            self._watches.end("the connection was closed")
        self._end_requests(self._call.close)

    # -- from the member

    def send(self, message: Fields) -> None:
        """Pass on a response."""
        respond = partial(self._channel.respond, partial(self._run_in_member, partial(self._deliver, message)))
        if self._traffic.listener is not None and message.get("events"):
            self._traffic.pass_on(Message(self._host, self._member.name, EVENT, message["events"][0]["kv"].key, self._channel, respond))
        else:
            respond()

    def _deliver(self, message: Fields) -> None:
        if not self._is_closed:
            if self._watches is not None:
                self._watches.response(message)
            self._sink.send(message)

    def end(self, error: Exception | None) -> None:
        """End the call after the responses that are held back."""
        self._channel.respond(partial(self._run_in_member, partial(self._end_call, error)))

    def _end_call(self, error: Exception | None) -> None:
        if not self._is_closed:
            if self._watches is not None:
                self._watches.end(error or "the stream has ended")
            self._sink.end(error)

    def is_full(self) -> bool:
        """Whether the transport's buffer is full."""
        return self._sink.is_full()
