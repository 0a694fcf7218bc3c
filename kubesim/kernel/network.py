"""A simulated network between named hosts, whose links delay, lose, duplicate and reorder messages.

Messages are opaque Python objects without a size. A link is one direction between two hosts, and is created on first use. A message is lost
if its link is cut or its destination is down, either when it is sent or when it is due. Every link has its own random stream, so a fault on
one link does not change the random numbers of the others. Deliveries are events of the ``Kernel``, the simulation's event loop.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from kubesim._core.kernel.link import Link, NetworkCounts, Router
from kubesim.kernel.loop import Kernel

__all__ = ["Link", "LinkProfile", "Network", "NetworkCounts", "Receive"]

Receive = Callable[[str, Any], object]  # (source, message)


@dataclass(frozen=True, slots=True)
class LinkProfile:
    """How a link treats messages: a delay of ``latency_ns`` plus up to ``jitter_ns`` (uniform), and three probabilities.

    Messages arrive in order, except for the fraction ``reorder``, which may overtake earlier ones. The fraction ``duplication`` arrives a
    second time, with its own delay. With a ``quantum_ns``, messages arrive at multiples of it, as with a network card that coalesces
    interrupts; a receiver then gets many in one instant. If ``is_background`` is set, as for heartbeats, messages in flight do not keep the
    simulation from counting as idle.
    """

    latency_ns: int = 0
    jitter_ns: int = 0
    loss: float = 0.0
    duplication: float = 0.0
    reorder: float = 0.0
    quantum_ns: int = 0
    is_background: bool = False

    def __post_init__(self) -> None:
        """Raise ValueError, naming the field, for a negative duration or an invalid probability."""
        for field in ("latency_ns", "jitter_ns", "quantum_ns"):
            if getattr(self, field) < 0:
                raise ValueError(f"{field} is {getattr(self, field)}; expected at least 0")
        for field in ("loss", "duplication", "reorder"):
            if not 0.0 <= getattr(self, field) <= 1.0:
                raise ValueError(f"{field} is {getattr(self, field)}; expected a probability, 0 to 1")


class Network(Router):
    """Hosts and the links between them. The compiled base class has ``send`` and ``linger_ns``.

    >>> kernel = Kernel()
    >>> network = Network(kernel, LinkProfile(latency_ns=1_000_000))
    >>> network.add_host("a", print)
    >>> network.add_host("b", print)
    >>> network.send("a", "b", "hello")
    >>> kernel.drain()
    a hello
    1
    """

    def __init__(self, kernel: Kernel, profile: LinkProfile | None = None, name: str = "network") -> None:
        self.kernel = kernel
        self.name = name
        self.counts = NetworkCounts(sent=0, duplicated=0, delivered=0, lost=0)
        self.links: dict[tuple[str, str], Link] = {}  # by (source, destination)
        self.fault_listeners: list[Callable[[], object]] = []  # called before each change; see ``announce_fault``
        self._profile = profile or LinkProfile()
        self._receivers: dict[str, Receive] = {}
        self._down: set[str] = set()
        self._cut: set[tuple[str, str]] = set()
        self._group_of: dict[str, int] = {}  # host -> its group in the partition; empty without a partition

    # -- hosts and links

    def add_host(self, host: str, receive: Receive) -> None:
        """Add a host; ``receive(source, message)`` is called for every message that arrives. Raises ValueError if it exists."""
        if host in self._receivers:
            raise ValueError(f"host {host!r} exists already; expected a new name")
        self.announce_fault()
        self._receivers[host] = receive

    def has_host(self, host: str) -> bool:
        """Whether the host was added."""
        return host in self._receivers

    def link(self, source: str, destination: str) -> Link:
        """Return the link in this direction. Raises ValueError for an unknown host."""
        link = self.links.get((source, destination))
        if link is None:
            self._require_host(source)
            self._require_host(destination)
            self.announce_fault()
            stream = self.kernel.rng(f"{self.name}/{source}/{destination}")
            link = Link(self.kernel, stream, self.counts, source, self._receivers[destination], self._profile)
            self.links[source, destination] = link
            self._update_link(source, destination)
        return link

    def is_up(self, host: str) -> bool:
        self._require_host(host)
        return host not in self._down

    def reaches(self, source: str, destination: str) -> bool:
        """Whether a message would get through now, random loss aside."""
        return self.link(source, destination).is_open

    def connects(self, host: str, other: str) -> bool:
        """Whether messages would get through in both directions now. Unlike ``reaches``, this creates no link."""
        return self._delivers(host, other) and self._delivers(other, host)

    def _delivers(self, source: str, destination: str) -> bool:
        in_one_group = self._group_of.get(source, 0) == self._group_of.get(destination, 0)
        return in_one_group and destination not in self._down and (source, destination) not in self._cut

    @property
    def is_connected(self) -> bool:
        """Whether there is no partition and no cut link. Hosts may be down."""
        return not self._cut and not self._group_of

    # -- faults

    def announce_fault(self) -> None:
        """Call ``fault_listeners``, because the network or a process on it is about to change.

        Idle components may skip their periodic messages, such as heartbeats, to save simulation time. They listen here, so that they can
        account for the skipped messages before the change takes effect.
        """
        for listener in self.fault_listeners:
            listener()

    def set_link(self, source: str, destination: str, profile: LinkProfile, *, one_way: bool = False) -> None:
        """Set the profile of the link between two hosts, in both directions or in one."""
        for pair in self._begin_link_change(source, destination, one_way):
            self.links[pair].profile = profile

    def cut(self, source: str, destination: str, *, one_way: bool = False) -> None:
        """Drop all messages between two hosts, in both directions or in one."""
        for pair in self._begin_link_change(source, destination, one_way):
            self._cut.add(pair)
            self._update_link(*pair)

    def mend(self, source: str, destination: str, *, one_way: bool = False) -> None:
        """Undo ``cut``."""
        for pair in self._begin_link_change(source, destination, one_way):
            self._cut.discard(pair)
            self._update_link(*pair)

    def partition(self, *groups: Iterable[str]) -> None:
        """Let messages pass only between hosts of the same group. The hosts that no group lists form one more group.

        This replaces an earlier partition. Links that were cut with ``cut`` stay cut. Raises ValueError for a host that does not exist or
        is in two groups.
        """
        group_of: dict[str, int] = {}
        for number, group in enumerate(groups, start=1):
            for host in group:
                self._require_host(host)
                if host in group_of:
                    raise ValueError(f"host {host!r} is in two groups; expected every host in one")
                group_of[host] = number
        self.announce_fault()
        self._group_of = group_of
        self._update_links()

    def heal(self) -> None:
        """End the partition and mend every link. Hosts that are down stay down."""
        self._cut.clear()
        self.partition()

    def host_down(self, host: str) -> None:
        """Disconnect a host: it sends nothing, and what arrives for it is lost."""
        if self.is_up(host):
            self.announce_fault()
            self._down.add(host)
            self._update_links(host)

    def host_up(self, host: str) -> None:
        """Undo ``host_down``."""
        if not self.is_up(host):
            self.announce_fault()
            self._down.discard(host)
            self._update_links(host)

    def _begin_link_change(self, source: str, destination: str, one_way: bool) -> list[tuple[str, str]]:
        """Announce a change of the links between two hosts, and return their keys."""
        pairs = [(source, destination)] if one_way else [(source, destination), (destination, source)]
        for pair in pairs:
            self.link(*pair)
        self.announce_fault()
        return pairs

    def _update_links(self, host: str | None = None) -> None:
        for pair in self.links:
            if host is None or host in pair:
                self._update_link(*pair)

    def _update_link(self, source: str, destination: str) -> None:
        link = self.links[source, destination]
        link.can_send = source not in self._down
        link.can_deliver = self._delivers(source, destination)

    def _require_host(self, host: str) -> None:
        if host not in self._receivers:
            raise ValueError(f"host {host!r} does not exist; expected one that was added")
