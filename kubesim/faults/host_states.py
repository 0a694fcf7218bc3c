"""Applies faults to the hosts of a control plane or an etcd quorum: power-offs, kills, pauses and network failures.

Each method that starts a fault returns a function that ends it. If several faults cause the same state, it lasts until all have ended.
"""

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from kubesim.faults.effects import ActiveEffects, Undo, combine_undos
from kubesim.kernel.durations import Nanoseconds

if TYPE_CHECKING:
    from kubesim.faults.hosts import Host, Hosts

# Effects are reference-counted by a key such as (KILLED, host, process). ``ActiveEffects.hold(key, begin, undo)`` calls ``begin`` for the
# first reference and ``undo`` when the last one is dropped. ``release(key)`` drops all references.
OFF, KILLED, PAUSED, ISOLATED, CUT, SLOW, SPLIT = "off", "killed", "paused", "isolated", "cut", "slow", "split"


class HostStates:
    """Tracks the active faults of each host, process and link.

    A process runs while its host has power and no fault has killed it. If it starts during a pause fault, it is paused at once.
    """

    def __init__(self, hosts: "Hosts") -> None:
        self._hosts = hosts
        self._effects = ActiveEffects()

    def kill(self, name: str, process: str | None = None) -> Undo:
        """Power off a host, or kill only ``process`` on it."""
        host = self._hosts[name]
        if process is None:
            return self._effects.hold((OFF, name), host.kill, partial(self._boot, host))
        return self._effects.hold((KILLED, name, process), partial(host.kill, process), partial(self._start, host, process))

    def _boot(self, host: "Host") -> None:
        host.power_on()
        for process in host.processes:
            self._start(host, process)

    def _start(self, host: "Host", process: str) -> None:
        if host.is_up and (KILLED, host.name, process) not in self._effects:
            host.restart(process)
            if (PAUSED, host.name, process) in self._effects:
                host.pause(process)

    def pause(self, name: str, process: str | None = None) -> Undo:
        """Freeze all processes of a host, or only ``process``."""
        host = self._hosts[name]
        processes = host.processes if process is None else [process]
        return combine_undos(
            self._effects.hold((PAUSED, name, each), partial(host.pause, each), partial(host.resume, each)) for each in processes
        )

    def isolate(self, name: str) -> Undo:
        """Disconnect a host from all others."""
        return self._effects.hold((ISOLATED, name), self._hosts[name].isolate, self._hosts[name].rejoin)

    def cut(self, name: str, other: str, *, one_way: bool = False) -> Undo:
        """Drop the traffic from host ``name`` to ``other``, and in the reverse direction too unless ``one_way``."""
        directions = [(name, other)] if one_way else [(name, other), (other, name)]
        return combine_undos(self._cut(*direction) for direction in directions)

    def _cut(self, source: str, destination: str) -> Undo:
        network = self._hosts.network
        on_links = partial(self._hosts.for_each_link, self._hosts[source], destination)
        cut = partial(network.cut, one_way=True)
        mend = partial(network.mend, one_way=True)
        return self._effects.hold((CUT, source, destination), partial(on_links, cut), partial(on_links, mend))

    def slow(self, name: str, other: str, latency_ns: int) -> Undo:
        """Set the latency between two hosts. If several faults slow the same link, the highest latency applies."""

        def set_latency(latency_ns: int) -> None:
            self._hosts[name].slow_link(other, Nanoseconds(latency_ns))

        restore = partial(set_latency, self._hosts.default_link.latency_ns)
        return self._effects.hold_level((SLOW, *sorted((name, other))), latency_ns, set_latency, restore)

    def partition(self, groups: Iterable[Iterable[str]]) -> Undo:
        """Let messages pass only within groups. Two hosts reach each other if no partition separates them."""
        split = tuple(tuple(group) for group in groups)
        add = partial(self._hosts.add_partition, split)
        remove = partial(self._hosts.remove_partition, split)
        return self._effects.hold((SPLIT, split), add, remove)

    # -- manual repairs, which take effect even if the faults are still active --

    def restart(self, name: str, process: str | None = None) -> None:
        """Power on a host and start all its processes, or start only ``process``."""
        for each in self._hosts[name].process_names(process):
            self._effects.release((KILLED, name, each))
        if process is None:
            self._effects.release((OFF, name))

    def resume(self, name: str, process: str | None = None) -> None:
        """Resume all processes of a host, or only ``process``."""
        for each in self._hosts[name].process_names(process):
            self._effects.release((PAUSED, name, each))

    def rejoin(self, name: str) -> None:
        """End the isolation of a host."""
        self._effects.release((ISOLATED, name))

    def mend(self, name: str, other: str) -> None:
        """Repair the link between two hosts. Raises ValueError for an unknown host."""
        self._hosts.require_host(other)  # raises for an unknown host
        for key in ((CUT, name, other), (CUT, other, name), (SLOW, *sorted((name, other)))):
            self._effects.release(key)

    def heal(self) -> None:
        """Repair everything."""
        self._effects.release_all()
