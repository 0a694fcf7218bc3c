"""The machines under a control plane, and how they fail.

A host is a few processes, each with its addresses (``places``) in the network. The methods here act at once and unconditionally. Faults
call them through ``HostStates``, which knows what other faults hold, and ``cluster.hosts`` goes through the faults.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

from kubesim.etcd.cluster import EtcdCluster
from kubesim.faults.host_states import HostStates
from kubesim.faults.member_faults import MemberFaults
from kubesim.kernel.durations import Duration, Nanoseconds, duration_ns
from kubesim.kernel.network import LinkProfile, Network
from kubesim.kernel.time import MICROSECOND

Partition = tuple[tuple[str, ...], ...]  # groups of hosts
INSIDE = LinkProfile(latency_ns=20 * MICROSECOND, quantum_ns=100 * MICROSECOND)


@dataclass(frozen=True, slots=True)
class Process:
    """What a host can do to a process: start it, stop it (``power_lost``: and tell nobody), pause and resume it."""

    name: str
    places: tuple[str, ...]  # in the network
    start: Callable[[], object]
    stop: Callable[[bool], object]
    pause: Callable[[], object]
    resume: Callable[[], object]
    member: MemberFaults | None = None  # of an etcd process


def etcd_process(etcd: EtcdCluster, host: str) -> Process:
    """The process of the etcd member on a host. Its place in the network is ``<host>/etcd``."""
    place = f"{host}/etcd"

    def stop(power_lost: bool) -> None:
        (etcd.power_off if power_lost else etcd.kill)(place)

    start, pause, resume = (partial(method, place) for method in (etcd.restart, etcd.pause, etcd.resume))
    return Process("etcd", (place,), start, stop, pause, resume, MemberFaults(etcd, place))


class Losses(NamedTuple):
    """The shares of the messages on a link that are lost, duplicated and reordered."""

    loss: float = 0.0
    duplication: float = 0.0
    reorder: float = 0.0


class Host:
    """One machine of the control plane. Its methods are idempotent and can be called in any state."""

    def __init__(self, hosts: "Hosts", name: str, processes: Iterable[Process]) -> None:
        self.name = name
        self.processes = {process.name: process for process in processes}
        self.is_up = True
        self.states = hosts.states
        self._hosts = hosts

    def __repr__(self) -> str:
        return f"<Host {self.name}: {', '.join(self.processes)}>"

    @property
    def places(self) -> list[str]:
        """Its places in the network."""
        return [place for process in self.processes.values() for place in process.places]

    def _chosen(self, process: str | None) -> list[Process]:
        if process is None:
            return list(self.processes.values())
        if process not in self.processes:
            raise ValueError(f"process is {process!r}; expected one of {', '.join(self.processes)}")
        return [self.processes[process]]

    def process_names(self, process: str | None) -> list[str]:
        """All its processes for None, else this one. Raises ValueError for an unknown process."""
        return [each.name for each in self._chosen(process)]

    def power_on(self) -> None:
        """Bring the host back onto the network, without starting a process."""
        self.is_up = True
        for place in self.places:
            self._hosts.network.host_up(place)

    def kill(self, process: str | None = None) -> None:
        """Power off the host, losing unsynced data. With ``process``, kill only that one (SIGKILL), which resets its connections."""
        power_lost = process is None
        if power_lost:
            self.is_up = False
            for place in self.places:
                self._hosts.network.host_down(place)
        for each in self._chosen(process):
            each.stop(power_lost)

    def restart(self, process: str | None = None) -> None:
        """Power on the host, or start one process. Running processes are not affected."""
        if process is None:
            self.power_on()
        for each in self._chosen(process):
            each.start()

    def pause(self, process: str | None = None) -> None:
        """Suspend the host or one process (SIGSTOP). Incoming messages are queued."""
        for each in self._chosen(process):
            each.pause()

    def resume(self, process: str | None = None) -> None:
        """Undo ``pause``."""
        for each in self._chosen(process):
            each.resume()

    def isolate(self) -> None:
        """Disconnect the host from all others."""
        self._hosts.isolated[self.name] = None
        self._hosts.draw_groups()

    def rejoin(self) -> None:
        """Undo ``isolate``."""
        self._hosts.isolated.pop(self.name, None)
        self._hosts.draw_groups()

    def slow(self, latency: Duration) -> None:
        """Set the latency of all links of the host, such as ``"50ms"``. Raises ValueError for an invalid duration."""
        for other in self._hosts.values():
            if other is not self:
                self.slow_link(other.name, latency)

    def slow_link(self, other: str, latency: Duration) -> None:
        """Set the latency to and from another host. Raises ValueError for an unknown host or an invalid duration."""
        profile = replace(self._hosts.usual, latency_ns=duration_ns("latency", latency))
        self._hosts.for_links(self, other, lambda a, b: self._hosts.set_link(a, b, profile))

    def cut(self, other: str, *, one_way: bool = False) -> None:
        """Drop traffic to another host, and from it unless ``one_way``. Raises ValueError for an unknown host."""
        self._hosts.for_links(self, other, lambda a, b: self._hosts.network.cut(a, b, one_way=one_way))

    def mend(self, other: str) -> None:
        """Undo ``cut`` and ``slow_link``."""
        hosts = self._hosts

        def mend(place: str, there: str) -> None:
            hosts.network.mend(place, there)
            hosts.set_link(place, there, hosts.usual)

        self._hosts.for_links(self, other, mend)

    def lose_messages(self, losses: Losses) -> Callable[[], None]:
        """Make the links between its etcd member and the others unreliable, and return the undo. Of several, the worst counts."""
        place = f"{self.name}/etcd"
        active = self._hosts.losses.setdefault(place, [])

        def undo() -> None:
            active.remove(losses)
            self._hosts.refresh_member_links(place)

        active.append(losses)
        self._hosts.refresh_member_links(place)
        return undo


class Hosts(Mapping[str, Host]):
    """A mapping from name to ``Host``: control plane nodes, etcd members and load balancers, in this order."""

    def __init__(self, network: Network, usual: LinkProfile) -> None:
        self.network = network
        self.usual = usual
        self.isolated: dict[str, None] = {}
        self._hosts: dict[str, Host] = {}
        self._partitions: list[Partition] = []
        self.states = HostStates(self)
        self.losses: dict[str, list[Losses]] = {}  # by the place of an etcd member
        self._member_links: dict[frozenset[str], LinkProfile] = {}  # as last set, without the losses

    def __repr__(self) -> str:
        return f"<Hosts: {', '.join(self)}>"

    def add(self, name: str, processes: Iterable[Process]) -> Host:
        """Add a host; its processes reach one another faster than others do."""
        host = self._hosts[name] = Host(self, name, processes)
        places = host.places
        for place in places:
            for other in places:
                if other != place:
                    self.network.set_link(place, other, INSIDE, one_way=True)
        return host

    def __getitem__(self, name: str) -> Host:
        if name not in self._hosts:
            raise KeyError(self._unknown(name))
        return self._hosts[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._hosts)

    def __len__(self) -> int:
        return len(self._hosts)

    def partition(self, *groups: Iterable[str]) -> None:
        """Allow traffic only within each group; unlisted hosts form one more group. Raises ValueError for an unknown host."""
        split = tuple(tuple(self.known(name).name for name in group) for group in groups)
        self._partitions = [split] if split else []
        self.draw_groups()

    def add_partition(self, split: Partition) -> None:
        """Add a partition to those in force."""
        self._partitions.append(split)
        self.draw_groups()

    def remove_partition(self, split: Partition) -> None:
        """Undo ``add_partition``."""
        self._partitions = [each for each in self._partitions if each != split]
        self.draw_groups()

    def heal(self) -> None:
        """Repair all links, restart killed hosts and resume paused ones."""
        self._partitions = []
        self.isolated.clear()
        self.network.heal()
        for host in self._hosts.values():
            host.slow(Nanoseconds(self.usual.latency_ns))
            host.resume()
            host.restart()

    def draw_groups(self) -> None:
        """Tell the network which places reach one another: those of hosts that are on the same side of every partition."""
        partitions = [*self._partitions, *(((name,),) for name in self.isolated)]
        groups: dict[tuple[int, ...], list[str]] = {}
        for name, host in self._hosts.items():
            sides = tuple(next((number for number, group in enumerate(split, 1) if name in group), 0) for split in partitions)
            if any(sides):
                groups.setdefault(sides, []).extend(host.places)
        self.network.partition(*groups.values())

    def set_link(self, place: str, there: str, profile: LinkProfile) -> None:
        """Change a link; messages between etcd members are background events, since heartbeats never end."""
        is_etcd = place.endswith("/etcd") and there.endswith("/etcd")
        if is_etcd:
            self._member_links[frozenset((place, there))] = profile
            active = [Losses(), *self.losses.get(place, ()), *self.losses.get(there, ())]
            loss, duplication, reorder = map(max, zip(*active, strict=True))
            profile = replace(profile, loss=loss, duplication=duplication, reorder=reorder)
        self.network.set_link(place, there, replace(profile, standing=is_etcd))

    def refresh_member_links(self, place: str) -> None:
        """Apply the current losses to the links between an etcd member and the others."""
        for there in (f"{name}/etcd" for name, host in self._hosts.items() if "etcd" in host.processes):
            if there != place:
                self.set_link(place, there, self._member_links.get(frozenset((place, there)), self.usual))

    def for_links(self, host: Host, other: str, function: Callable[[str, str], Any]) -> None:
        """Call a function for each pair of places of two hosts."""
        for place in host.places:
            for there in self.known(other).places:
                function(place, there)

    def known(self, name: str) -> Host:
        """The host of this name. Raises ValueError."""
        if name not in self._hosts:
            raise ValueError(self._unknown(name))
        return self._hosts[name]

    def _unknown(self, name: str) -> str:
        return f"host {name!r} does not exist; expected one of {', '.join(self._hosts)}"
