"""One host of a simulated etcd cluster: a member, and its connections to peers and clients."""

from collections.abc import Iterable
from functools import partial
from typing import Any

from kubesim.etcd.disk import Disk
from kubesim.etcd.member import Member, MemberSettings, Observer
from kubesim.etcd.membership import MemberInfo
from kubesim.etcd.raft import ConfChange, Message, messages
from kubesim.etcd.service import Service
from kubesim.etcd.streams import Streams
from kubesim.kernel.network import Link, Network

TOKEN = "etcd-cluster"
FORWARDED_MAX = 1_000  # proposals remembered in order to drop duplicates
REFUSALS = {"request": "refused", "watch": "watch_refused"}  # what a host without a process responds to a client


class Machine:
    """A host of the network with its member, which may be stopped. ``peers`` are the members that it knows when it first starts."""

    def __init__(
        self,
        network: Network,
        info: MemberInfo,
        peers: Iterable[MemberInfo],
        disk: Disk,
        settings: MemberSettings,
        observer: Observer | None,
    ) -> None:
        self.host = info.host
        self.network = network
        self.peers = list(peers)
        self.member = Member(network.kernel, info, disk, self.send, settings, observer)
        self.member.before_fault = self.member.clock.before_skew = network.announce_fault
        self.member.on_message["request"] = self.request
        self.service = Service(self.member, TOKEN)
        self.streams = Streams(self.member)
        self._links: dict[str, Link] = {}  # by destination
        self._booted_ns = 0
        self._forwarded: dict[Any, None] = {}  # the last proposals that other members have forwarded to this process
        network.add_host(self.host, self.receive)

    def boot(self) -> None:
        """Start the member."""
        self._booted_ns = self.network.kernel.now_ns
        self._forwarded.clear()
        self.member.start(self.peers)
        self.member.enter(self.service.publish)

    def send(self, destination: str, message: Any) -> None:
        """Send a message of the member. A forwarded proposal gets the time at which it was sent: see ``_take_once``."""
        link = self._links.get(destination)
        if link is None:
            if not self.network.has_host(destination):
                return  # a member that was added and has not been started yet
            link = self._links[destination] = self.network.link(self.host, destination)
        if type(message) is Message and message.type == messages.PROPOSE:
            message = ("proposal", self.network.kernel.now_ns, message)
        link.send(message)

    def receive(self, source: str, message: Any) -> None:
        """Take a message from the network. Without a process, the host refuses a client's connection."""
        if type(message) is Message:
            self.member.receive(source, message)
        elif message[0] == "proposal":
            self._take_once(source, message[1], message[2])
        elif self.member.is_running:
            self.member.receive(source, message)
        elif message[0] in REFUSALS:
            self.send(source, (REFUSALS[message[0]], message[1]))

    def _take_once(self, source: str, sent_ns: int, message: Message) -> None:
        """Take a forwarded proposal at most once, and not if it was sent to an earlier process on this host.

        Raft tolerates duplicated messages, but a duplicated proposal would be executed twice. Between real members TCP prevents that.
        """
        data = message.entries[0].data
        proposal = data.context if type(data) is ConfChange else data
        key = (source, sent_ns, proposal.number)
        if sent_ns > self._booted_ns and key not in self._forwarded:
            self._forwarded[key] = None
            if len(self._forwarded) > FORWARDED_MAX:
                del self._forwarded[next(iter(self._forwarded))]
            self.member.receive(source, message)

    def request(self, source: str, number: int, request: tuple[Any, ...], serializable: bool) -> None:
        """Handle the request of a client."""
        self.service.submit(request, partial(self._respond, source, number), serializable)

    def _respond(self, client: str, number: int, answer: Any, error: Exception | None) -> None:
        self.send(client, ("answer", number, answer, error))
