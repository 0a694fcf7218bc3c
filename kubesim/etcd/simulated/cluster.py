"""A simulated etcd cluster: its members and clients as hosts of a simulated network, and the faults that can be injected into them.

The ``Kernel`` is the simulation's event loop and virtual clock. A ``Machine`` is one host with its member and disk.

>>> from kubesim.kernel import Kernel, Network
>>> kernel = Kernel(seed=1)
>>> cluster = EtcdCluster(kernel, Network(kernel), member_count=3)
>>> client = cluster.client("app")
>>> client.submit(("put", b"a", 1), lambda answer, error: print(answer, error))
>>> _ = kernel.run_due(kernel.now_ns + 3_000_000_000)
2 None

A cluster of n members works while n // 2 + 1 of them do. Links between members may lose, duplicate and reorder messages. A client's links
are like TCP connections: they lose messages only while they are cut. ``kubesim.Quorum`` wraps this class in a blocking interface.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial

from kubesim.etcd.errors import EtcdError
from kubesim.etcd.members.member import Member, Observer
from kubesim.etcd.members.member_settings import MemberSettings
from kubesim.etcd.members.membership import MemberInfo, member_id_of
from kubesim.etcd.simulated.client import EtcdClient
from kubesim.etcd.simulated.connections import Connections
from kubesim.etcd.simulated.disk import Disk, DiskProfile
from kubesim.etcd.simulated.idle import IdleSkipper
from kubesim.etcd.simulated.machine import TOKEN, Machine
from kubesim.etcd.state import StateDump
from kubesim.kernel.loop import Kernel
from kubesim.kernel.network import LinkProfile, Network, Receive
from kubesim.kernel.time import MICROSECOND, SECOND
from kubesim.kernel.wake import Wakeup

WATCH_SILENCE_NS = 30 * SECOND  # a client treats a watch as broken after at most this long without a message
DEFAULT_LINK = LinkProfile(latency_ns=250 * MICROSECOND, jitter_ns=250 * MICROSECOND)


class EtcdCluster:
    """Starts one member on each of ``hosts``, or ``member_count`` members on the hosts ``<name>-1``, ``<name>-2`` and so on.

    With ``in_turns``, a member batches all input that arrives at the same virtual time into one Raft step, which is cheaper with many
    clients. With ``skip_idle``, the heartbeats of an idle cluster are not sent, and their effect is computed later (see ``idle.py``).

    ``settings`` has the members' timing and limits, ``disk`` describes their disks, and ``link`` the network links between them.
    ``observer`` has hooks for checks and metrics, which each member calls. With ``state``, each member starts with those keys and leases.
    """

    def __init__(
        self,
        kernel: Kernel,
        network: Network,
        member_count: int = 3,
        *,
        name: str = "etcd",
        hosts: Sequence[str] | None = None,
        settings: MemberSettings | None = None,
        disk: DiskProfile | None = None,
        link: LinkProfile = DEFAULT_LINK,
        observer: Observer | None = None,
        in_turns: bool = False,
        skip_idle: bool = True,
        state: StateDump | None = None,
    ) -> None:
        member_hosts = [f"{name}-{number}" for number in range(1, member_count + 1)] if hosts is None else list(hosts)
        if not member_hosts:
            raise ValueError(f"the cluster has {len(member_hosts)} members; expected at least 1")
        self.kernel = kernel
        self.network = network
        self.name = name
        self.settings = settings or MemberSettings()
        self.disk_profile = disk or DiskProfile()
        self.link = link
        self.observer = observer
        self.in_turns = in_turns
        self.machines: dict[str, Machine] = {}
        self._clients: list[str] = []
        # As in etcd, member IDs are derived from TOKEN, the --initial-cluster-token.
        infos = [MemberInfo(member_id_of(host, TOKEN), host) for host in member_hosts]
        for info in infos:
            member = self._add_machine(info, infos).member
            if state is None:
                member.bootstrap(infos)
            else:
                member.bootstrap_from(infos, state)
        for machine in self.machines.values():
            machine.boot()
        self.connections = Connections(network, self.machines)
        self.idle = IdleSkipper(network, self.machines, self.settings)
        if skip_idle:
            self.idle.start()

    def _add_machine(self, info: MemberInfo, peers: Iterable[MemberInfo]) -> Machine:
        """Create a host with a stopped member and an empty disk, and link it to the other members and to the clients."""
        host = info.host
        machine = Machine(self.network, info, peers, Disk(self.kernel, host, self.disk_profile), self.settings, self.observer)
        machine.service.connected_for_ns = lambda peer: self.connections.age_ns(host, peer)
        if self.in_turns:
            member = machine.member
            member.merges_messages = True
            member.schedule_batch = Wakeup(self.kernel, member.process_batch).set
        for other in self.machines:
            self.network.set_link(host, other, self.link)
        self.machines[host] = machine
        for client in self._clients:
            self._connect(client, host)
        return machine

    # -- members and clients

    @property
    def hosts(self) -> list[str]:
        """The hosts of all members, including members that were removed."""
        return list(self.machines)

    def member(self, host: str) -> Member:
        return self.machines[host].member

    @property
    def leader(self) -> Member | None:
        """The running leader with the highest term, or None."""
        leaders = [machine.member for machine in self.machines.values() if machine.member.is_leader]
        return max(leaders, key=lambda member: member.node.raft.term, default=None)

    def client(self, host: str, endpoints: Iterable[str] | None = None, timeout_ns: int = 10 * SECOND) -> EtcdClient:
        """Add a client on a new host. By default its ``endpoints`` are all present members."""
        chosen = list(endpoints) if endpoints is not None else self.hosts
        client = EtcdClient(self.kernel, host, chosen, partial(self.network.send, host), timeout_ns)
        client.watch_silence_ns = min(WATCH_SILENCE_NS, 3 * self.settings.progress_ns)
        self.add_client_host(host, client.receive)
        return client

    def add_client_host(self, host: str, receive: Receive) -> None:
        """Add a host that is connected to all members, present and future."""
        self.network.add_host(host, receive)
        self._clients.append(host)
        for endpoint in self.hosts:
            self._connect(host, endpoint)

    def _connect(self, client: str, host: str) -> None:
        # Like a TCP connection, the link never loses, duplicates or reorders messages.
        # With is_background=False, the simulation does not count as idle while one of them is in flight.
        self.network.set_link(client, host, replace(self.link, loss=0.0, duplication=0.0, reorder=0.0, is_background=False))

    # -- membership

    def add_member(self, member_id: int, host: str, peers: Iterable[MemberInfo]) -> Member:
        """Start a member whose addition is committed, on a new host with an empty disk."""
        if host in self.machines:
            raise ValueError(f"host {host!r} has a member; expected a new host")
        machine = self._add_machine(MemberInfo(member_id, host), peers)
        machine.boot()
        return machine.member

    # -- faults

    def kill(self, host: str) -> None:
        """Kill the process (SIGKILL). Its unsynced writes survive in the page cache, and its connections are reset."""
        self.machines[host].member.stop()

    def power_off(self, host: str) -> None:
        """Cut the power. Unsynced writes may be lost, and connections are not reset."""
        self.machines[host].member.stop(power_lost=True)
        self.network.host_down(host)

    def restart(self, host: str) -> None:
        """Start a stopped member from its disk. Does nothing if it runs or was removed."""
        machine = self.machines[host]
        self.network.host_up(host)
        if not machine.member.is_running and not machine.member.is_removed:
            machine.boot()

    def pause(self, host: str) -> None:
        """Freeze the process (SIGSTOP). Its messages are queued."""
        self.machines[host].member.pause()

    def resume(self, host: str) -> None:
        """Undo ``pause``."""
        self.machines[host].member.resume()

    def slow_disk(self, host: str, fsync_ns: int) -> None:
        """Set the latency of a member's fsyncs."""
        self.network.announce_fault()  # lets an idle cluster account for its skipped heartbeats before the change
        disk = self.machines[host].member.disk
        disk.profile = replace(disk.profile, fsync_ns=fsync_ns)

    def skew(self, host: str, rate_ppm: int = 0, offset_ns: int = 0) -> None:
        """Make a member's clock gain ``rate_ppm`` microseconds a second, and set its time of day ``offset_ns`` ahead."""
        self.machines[host].member.clock.skew(rate_ppm, offset_ns)

    def partition(self, *groups: Iterable[str]) -> None:
        """Let members and clients communicate only inside their group. The hosts that are not named form one more group."""
        self.network.partition(*groups)

    def cut(self, source: str, destination: str, *, one_way: bool = False) -> None:
        """Drop all messages between two hosts."""
        self.network.cut(source, destination, one_way=one_way)

    def heal(self) -> None:
        """End all faults of links, disks and clocks, resume paused members, and restart stopped members."""
        self.network.heal()
        for host, machine in self.machines.items():
            machine.member.disk.mend()
            machine.member.disk.profile = self.disk_profile
            machine.member.clock.skew(rate_ppm=0, offset_ns=0)
            self.resume(host)
            self.restart(host)


__all__ = ["TOKEN", "EtcdCluster", "EtcdError", "Machine"]
