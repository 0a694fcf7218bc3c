"""A simulated host for the clients of a ``Quorum``.

The host may also run a *spawned function*: user code that was started with ``Quorum.spawn``.

Network faults of the host affect all its clients. Faults that kill or pause its process affect the spawned function.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from kubesim.etcd.raft import NONE
from kubesim.etcd.simulated.client import EtcdClient
from kubesim.etcd.simulated.clientv3 import Clientv3
from kubesim.etcd.simulated.cluster import EtcdCluster
from kubesim.faults.hosts import Hosts, Process
from kubesim.hosting import threads
from kubesim.quorum.traffic import ClientTap, Traffic

if TYPE_CHECKING:
    from kubesim.hosting.external.host import HostProgram

PROCESS = "client"  # the name of the host's only process, as faults refer to it
MISSED_PROGRESS_MAX = 3  # a watch that misses this many progress notifications moves to another member
ID_BITS = 40  # the low bits of a message's ID identify the request or stream; the higher bits are the index of the client


class ClientHost:
    """A host whose clients share one address in the simulated network.

    It adds itself to ``hosts``, the registry of the hosts that faults can target.

    Attributes:
        program: The spawned function that runs on this host, if any. It has the host's name.
        is_killed: Whether a fault has killed it, and will start it again.
        on_kill: An ordered set of callbacks that cancel the function's watches when a fault kills it.
    """

    def __init__(self, name: str, etcd: EtcdCluster, hosts: Hosts, traffic: Traffic) -> None:
        self.name = name
        self.address = f"{name}/{PROCESS}"
        self.program: threads.Process | HostProgram | None = None
        self.on_kill: dict[Callable[[], object], None] = {}
        self._etcd = etcd
        self._clients: list[EtcdClient] = []
        self.is_killed = self._is_paused = False
        self._tap = ClientTap(traffic, name, partial(etcd.network.send, self.address), self._receive)
        etcd.add_client_host(self.address, self._tap.receive)
        # This ``Process`` only lists the hooks that faults call; ``threads.Process`` is what runs the spawned function.
        hosts.add(name, [Process(PROCESS, (self.address,), self._start, self._stop, self._pause, self._resume)])

    # -- clients

    def connect(self, endpoints: list[str], timeout_ns: int, clientv3: bool = False) -> EtcdClient:
        """Return a new client of the members at ``endpoints``. The list is not copied, so the client sees members that are added later."""
        send = partial(self._send, len(self._clients) << ID_BITS)
        client = (Clientv3 if clientv3 else EtcdClient)(self._etcd.kernel, self.address, endpoints, send, timeout_ns)
        client.endpoints = endpoints  # share the caller's list, in place of the copy that the constructor made
        client.is_healthy = None if clientv3 else self._is_healthy
        client.watch_silence_ns = MISSED_PROGRESS_MAX * self._etcd.settings.progress_ns
        self._clients.append(client)
        return client

    @property
    def longest_timeout_ns(self) -> int:
        """The longest timeout of the clients on this host, or 0."""
        return max((client.timeout_ns for client in self._clients), default=0)

    def reopen_watches(self) -> None:
        """Reopen the watches of all clients on this host."""
        for client in self._clients:
            client.reopen_watches()

    def _send(self, high_bits: int, destination: str, message: tuple[Any, ...]) -> None:
        """Send a client's message, with the client's index added to the message's ID (the second field)."""
        self._tap.send(destination, (message[0], high_bits | message[1], *message[2:]))

    def _receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Route a message to the client whose index is in the message's ID."""
        index, number = divmod(message[1], 1 << ID_BITS)
        self._clients[index].receive(source, (message[0], number, *message[2:]))

    def _is_healthy(self, address: str) -> bool:
        """Model a health check: whether the member is running and reachable, is a voter, and has a leader."""
        member, network = self._etcd.member(address), self._etcd.network
        if not member.is_running or member.is_paused or member.is_removed:
            return False
        raft = member.node.raft
        return raft.lead != NONE and not raft.learner and network.reaches(self.address, address) and network.reaches(address, self.address)

    # -- the spawned function

    def _start(self) -> None:
        if self.is_killed and self.program is not None and not self.program.is_alive:
            self.program.restart()
        self.is_killed = False

    def _stop(self, power_lost: bool) -> None:
        if self.program is not None and self.program.is_alive:
            self.is_killed = True
            self._is_paused = False
            for function in list(self.on_kill):
                function()
            self.program.kill()

    def _pause(self) -> None:
        if self.program is not None and self.program.is_alive and not self._is_paused:
            self._is_paused = True
            self.program.pause()

    def _resume(self) -> None:
        if self.program is not None and self._is_paused:
            self._is_paused = False
            self.program.resume()
