"""Shows each request and watch event of a quorum's clients to a listener, which may withhold, delay or fail it.

The library's clients (``ClientTap``) and real clients (``server/etcd/simulated/exchanges.py``) report in the same terms, so a fault that
aims at a request is written once, in ``aimed_faults.py``.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from kubesim.etcd.kv import DeleteRequest, PutRequest
from kubesim.etcd.requests import Request, Txn
from kubesim.etcd.txn import TxnRequest
from kubesim.etcd.unavailable import ConnectionLost

EVENT = "watch"  # the verb of a watch event
READ_VERBS = ("get", "time-to-live", "leader")  # a transaction that cannot write is a "get"
WRITE_VERBS = ("put", "delete", "txn", "compact", "grant", "keep-alive", "revoke", "lock", "unlock", "campaign", "proclaim", "resign")
VERB_BY_KIND = {
    "range": "get", "delete_range": "delete", "keep_alive": "keep-alive", "time_to_live": "time-to-live",
    "compaction": "compact", "lease_grant": "grant", "lease_revoke": "revoke",  # the fields of a real client's ``Api`` request
}  # fmt: skip

Action = Callable[[], object]
Packet = tuple[Any, ...]  # a message of the simulated network: its kind, the ID of its request or stream, and its content


class Channel:
    """The way back to the client, for the responses of one call or watch stream.

    Attributes:
        on_response: If set, it is called once, before the next response is passed on. It may ``hold`` that response.
    """

    def __init__(self, reset: Action) -> None:
        self.on_response: Action | None = None
        self.is_broken = False
        self._reset = reset
        self._held: list[Action] | None = None

    def respond(self, deliver: Action) -> None:
        """Call ``deliver`` now, or on ``release``, or never if the channel is broken."""
        callback, self.on_response = self.on_response, None
        if callback is not None:
            callback()
        if self._held is not None:
            self._held.append(deliver)
        elif not self.is_broken:
            deliver()

    def hold(self) -> None:
        """Keep the responses back, in order."""
        self._held = self._held or []

    def release(self) -> None:
        """Undo ``hold``."""
        held, self._held = self._held or [], None
        for deliver in held:
            self.respond(deliver)

    def break_off(self) -> None:
        """Drop the responses, and tell the client that its connection has broken."""
        if not self.is_broken:
            self.is_broken, self._held = True, None
            self._reset()


class Message(NamedTuple):
    """A request on its way to a member, or a watch event on its way to a client."""

    host: str  # the client's
    member: str  # the network address of the member
    verb: str
    key: bytes  # the lowest key that it writes, or else names; empty if there is none
    channel: Channel
    send: Action  # passes it on


class Traffic:
    """The listener, if there is one, gets each message and must call its ``send``, now, later or never.

    ``on_watch`` gets the host and the key of each new watch, and whether the watch requires a leader.
    """

    def __init__(self) -> None:
        self.listener: Callable[[Message], object] | None = None
        self.on_watch: Callable[[str, bytes, bool], object] = lambda host, key, requires_leader: None

    def pass_on(self, message: Message) -> None:
        """Hand a message to the listener, or send it."""
        if self.listener is None:
            message.send()
        else:
            self.listener(message)


class ClientTap:
    """Stands between the library's clients on ``host`` and the network. ``send`` and ``deliver`` take an address and a packet."""

    def __init__(
        self, traffic: Traffic, host: str, send: Callable[[str, Packet], object], deliver: Callable[[str, Packet], object]
    ) -> None:
        self._traffic = traffic
        self._host = host
        self._send = send
        self._deliver = deliver
        self._channels: dict[int, Channel] = {}  # by the ID of the request or stream

    def send(self, member: str, packet: Packet) -> None:
        """Send a client's packet."""
        kind, number = packet[:2]
        verb, key = describe_request(packet[2]) if kind == "request" and self._traffic.listener is not None else ("", b"")
        if verb in READ_VERBS or verb in WRITE_VERBS:
            channel = self._channels[number] = Channel(partial(self._deliver, member, ("answer", number, None, ConnectionLost())))
            self._traffic.pass_on(Message(self._host, member, verb, key, channel, partial(self._send, member, packet)))
            return
        if kind == "unwatch":
            self._channels.pop(number, None)
        self._send(member, packet)

    def receive(self, member: str, packet: Packet) -> None:
        """Deliver a member's packet."""
        kind, number = packet[:2]
        deliver = partial(self._deliver, member, packet)
        changes = packet[3] if kind == "watched" else ()
        if changes and self._traffic.listener is not None:
            channel = self._channels.setdefault(number, Channel(partial(self._deliver, member, ("reset", number))))
            self._traffic.pass_on(Message(self._host, member, EVENT, changes[0].key, channel, partial(channel.respond, deliver)))
        elif number in self._channels:
            (self._channels.pop(number) if kind in ("answer", "refused") else self._channels[number]).respond(deliver)
        else:
            deliver()


def describe_request(request: Request) -> tuple[str, bytes]:
    """Return the verb and the key of a request."""
    if isinstance(request, Txn):
        return describe_txn(request.txn)
    return VERB_BY_KIND.get(request.kind, request.kind), getattr(request, "key", b"")


def describe_txn(txn: TxnRequest) -> tuple[str, bytes]:
    """Return the verb and the key of a transaction. The order of its parts does not matter: Go's STM takes it from a map."""
    read_keys, written_keys = [compare.key for compare in txn.compares], list[bytes]()
    for operation in txn.success + txn.failure:
        if operation is None:
            continue
        verb, key = describe_txn(operation) if isinstance(operation, TxnRequest) else ("", operation.key)
        (written_keys if verb == "txn" or isinstance(operation, PutRequest | DeleteRequest) else read_keys).append(key)
    return "txn" if written_keys else "get", min(written_keys or read_keys, default=b"")
