"""A host outside the quorum. Clients connect from it, and a spawned function may run on it; faults act on both."""

from collections.abc import Callable
from functools import partial
from typing import Any

from kubesim import process
from kubesim.etcd.client import EtcdClient
from kubesim.etcd.cluster import EtcdCluster
from kubesim.etcd.raft import NONE
from kubesim.faults.hosts import Hosts, Process

PROCESS = "client"
WATCH_SILENCE_PROGRESSES = 3  # a watch that misses so many progress reports moves to another member
NUMBER_BITS = 40  # of a request's or stream's number; the higher bits tell which of the host's clients has sent it


class ClientHost:
    """One host with one place in the network.

    Attributes:
        program: The spawned function of the same name.
        on_kill: Called when a fault kills that, to end its watches.
    """

    def __init__(self, name: str, etcd: EtcdCluster, hosts: Hosts) -> None:
        self.name = name
        self.place = f"{name}/{PROCESS}"
        self.program: process.Process | None = None
        self.on_kill: dict[Callable[[], object], None] = {}
        self._etcd = etcd
        self._clients: list[EtcdClient] = []
        self._is_killed = self._is_paused = False
        etcd.add_client_host(self.place, self._receive)
        hosts.add(name, [Process(PROCESS, (self.place,), self._start, self._stop, self._pause, self._resume)])

    # -- clients

    def connect(self, endpoints: list[str], timeout_ns: int) -> EtcdClient:
        """Return a new client of the members at these places. It sees later changes of the list."""
        send = partial(self._send, len(self._clients) << NUMBER_BITS)
        client = EtcdClient(self._etcd.kernel, self.place, endpoints, send, timeout_ns)
        client.endpoints = endpoints
        client.is_healthy = self._is_healthy
        client.watch_silence_ns = WATCH_SILENCE_PROGRESSES * self._etcd.settings.progress_ns
        self._clients.append(client)
        return client

    def reopen_watches(self) -> None:
        """Open the watches of all its clients anew."""
        for client in self._clients:
            client.reopen_watches()

    def _send(self, high_bits: int, destination: str, message: tuple[Any, ...]) -> None:
        self._etcd.network.send(self.place, destination, (message[0], high_bits | message[1], *message[2:]))

    def _receive(self, source: str, message: tuple[Any, ...]) -> None:
        index, number = divmod(message[1], 1 << NUMBER_BITS)
        self._clients[index].receive(source, (message[0], number, *message[2:]))

    def _is_healthy(self, place: str) -> bool:
        """What a health check would say: the member responds, votes and knows a leader."""
        member, network = self._etcd.member(place), self._etcd.network
        if not member.is_running or member.is_paused or member.is_removed:
            return False
        raft = member.node.raft
        return raft.lead != NONE and not raft.learner and network.reaches(self.place, place) and network.reaches(place, self.place)

    # -- the spawned function

    def _start(self) -> None:
        if self._is_killed and self.program is not None and not self.program.is_alive:
            self.program.restart()
        self._is_killed = False

    def _stop(self, power_lost: bool) -> None:
        if self.program is not None and self.program.is_alive:
            self._is_killed = True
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
