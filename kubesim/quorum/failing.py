"""The methods of ``Quorum`` that inject and end faults. Each is a kind of ``kubesim.faults``, and goes through its injector."""

from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from kubesim.faults.contract import Fault
from kubesim.faults.injector import Injector
from kubesim.faults.registry import all_kinds
from kubesim.faults.scenario import ScenarioError, from_value
from kubesim.kernel.durations import Duration, duration_ns
from kubesim.quorum.client_host import PROCESS
from kubesim.quorum.environment import Environment, exclusive

KINDS = (
    "cut-link", "drift-clock", "fail-host", "isolate-host", "lose-quorum", "lossy-links", "partition-hosts", "partition-members",
    "pause-host", "random-failures", "slow-etcd-disk", "slow-host",
)  # fmt: skip
DURATIONS = ("at", "duration", "latency", "mtbf", "mttr")


class Named(Protocol):
    """A client or a spawned function."""

    @property
    def name(self) -> str:
        """The name of its host."""


Where = str | Named


def name_of(host: Where | None) -> str:
    """The name of a member, a client or a spawned function. Raises ValueError for anything else."""
    name = getattr(host, "name", host)
    if not isinstance(name, str):
        hint = " (quorum.leader is None while there is no leader)" if host is None else ""
        raise ValueError(f"the host is {host!r}; expected the name of a member, a client or a spawned function{hint}")
    return name


class Failing:
    """The faults of a quorum."""

    _environment: Environment

    @property
    def faults(self) -> Injector:
        """The injected faults: ``log`` lists each start and end."""
        return self._environment.faults

    @exclusive
    def inject(self, kind: str, *, at: Duration = 0, duration: Duration | None = None, **parameters: Any) -> int:
        """Inject a fault of hosts by the name of its kind, after the delay ``at``: ``inject("lose-quorum", at="5s", duration="20s")``."""
        recurring = parameters.get("of")
        if kind == "random-failures" and not (isinstance(recurring, Mapping) and recurring.get("fault") in KINDS):
            raise ScenarioError('of: expected a fault of hosts, such as {"fault": "fail-host", "host": "etcd-1"}')
        fields = {"fault": kind, "at": at, "duration": duration, **parameters}
        given = {name: value for name, value in fields.items() if value is not None}
        in_ns = {name: f"{duration_ns(name, given[name])}ns" for name in DURATIONS if name in given}
        faults = self._environment.faults
        [fault] = from_value(given | in_ns, faults.target, {name: all_kinds()[name] for name in KINDS})
        return faults.schedule(fault) if fault.at_ns else faults.begin(fault)

    def _on(self, kind: str, host: Where, duration: Duration | None, **parameters: Any) -> int:
        name = name_of(host)
        return self.inject(kind, duration=duration, host=name, name=name, **parameters)

    def _process_on(self, host: Where) -> str:
        client_host = self._environment.client_hosts.get(name_of(host))
        if client_host is not None and client_host.program is None:
            raise ValueError(f"{client_host.name} is a client without a spawned function; it can be isolated, but not killed or paused")
        return "etcd" if client_host is None else PROCESS

    # -- processes

    def kill(self, host: Where, duration: Duration | None = None) -> int:
        """Kill a member or a spawned function, as SIGKILL does. It starts again when the fault ends: a member from its disk."""
        return self._on("fail-host", host, duration, process=self._process_on(host))

    def power_off(self, host: Where, duration: Duration | None = None) -> int:
        """Cut a host's power. Unlike ``kill``, this loses what was not synced, and connections hang without a reset."""
        return self._on("fail-host", host, duration)

    def pause(self, host: Where, duration: Duration | None = None) -> int:
        """Freeze a member or a spawned function, as SIGSTOP or a long garbage collection does. Its messages wait."""
        return self._on("pause-host", host, duration, process=self._process_on(host))

    @exclusive
    def restart(self, host: Where) -> None:
        """End the faults that keep a member or a spawned function down. If it runs, nothing happens."""
        name = self._known(host)
        self._end(name, "fail-host", "crash")
        self._environment.hosts.states.restart(name, self._process_name(name))  # lose-quorum goes on for the other members

    @exclusive
    def resume(self, host: Where) -> None:
        """End the faults that keep a member or a spawned function paused."""
        name = self._known(host)
        self._end(name, "pause-host", "pause")
        self._environment.hosts.states.resume(name, self._process_name(name))

    def _process_name(self, name: str) -> str:
        return PROCESS if name in self._environment.client_hosts else "etcd"

    def _known(self, host: Where) -> str:
        name = name_of(host)
        if name not in self._environment.client_hosts:
            self._environment.member(name)
        return name

    def _end(self, name: str, *kinds: str) -> None:
        for number, fault in self.faults.active().items():
            if fault.kind.name in kinds and _hits(fault, name):
                self.faults.end(number)

    # -- the network

    @exclusive
    def partition(self, *groups: Where | Iterable[Where], duration: Duration | None = None) -> int:
        """Let messages pass only within each group, in place of an earlier partition.

        The members that are not listed form one more group. Clients that are not listed reach all members.
        """
        names = [[name_of(host) for host in _listed(group)] for group in groups]
        earlier = [number for number, fault in self.faults.active().items() if fault.kind.name == "partition-members"]
        number = self.inject("partition-members", duration=duration, groups=names)
        for each in earlier:
            self.faults.end(each)
        return number

    def isolate(self, host: Where, duration: Duration | None = None) -> int:
        """Cut a host off from all members and clients."""
        return self._on("isolate-host", host, duration)

    def cut(self, host: Where, to: Where, duration: Duration | None = None, *, one_way: bool = False) -> int:
        """Drop the messages between two hosts; with ``one_way``, only those from ``host`` to ``to``."""
        return self._on("cut-link", host, duration, to=name_of(to), oneWay=one_way)

    def slow_link(self, host: Where, latency: Duration, duration: Duration | None = None, *, to: Where | None = None) -> int:
        """Make the messages from and to a host take ``latency``; with ``to``, only on the link to that host."""
        return self._on("slow-host", host, duration, latency=latency, to=None if to is None else name_of(to))

    def lose_messages(
        self, member: str, loss: float = 0.1, duration: Duration | None = None, *, duplication: float = 0.0, reorder: float = 0.0
    ) -> int:
        """Lose, duplicate and reorder these shares of the messages between a member and the others."""
        return self._on("lossy-links", member, duration, loss=loss, duplication=duplication, reorder=reorder)

    # -- disks and clocks

    def slow_disk(self, member: str, latency: Duration, duration: Duration | None = None) -> int:
        """Make each fsync of a member take ``latency``."""
        self._environment.member(name_of(member))
        return self._on("slow-etcd-disk", member, duration, latency=latency)

    def drift_clock(self, member: str, rate: float, duration: Duration | None = None) -> int:
        """Make a member's clock run fast or slow: ``0.01`` gains 1 %. That shortens its timeouts, and leases while it leads."""
        return self._on("drift-clock", member, duration, rate=rate)

    @exclusive
    def heal(self, fault: int | None = None) -> None:
        """End the fault with this number, or all faults that have begun."""
        if fault is not None and type(fault) is not int:
            raise TypeError(f"fault is {fault!r}; expected the number that a fault's method has returned")
        for number, each in reversed(self.faults.active().items()):
            if number == fault or (fault is None and _is_of_quorum(each)):
                self.faults.end(number)


def _listed(group: Where | Iterable[Where]) -> Iterable[Where]:
    return group if isinstance(group, Iterable) and not isinstance(group, str) else [group]


def _is_of_quorum(fault: Fault) -> bool:
    """A cluster has other faults too, which ``heal`` leaves alone."""
    if fault.kind.name == "random-failures":
        return fault.parameters["of"] is not None and _is_of_quorum(fault.parameters["of"])
    return fault.kind.name in KINDS or fault.parameters.get("component") == "etcd"


def _hits(fault: Fault, name: str) -> bool:
    """Whether a fault of processes names the member or the spawned function with this name."""
    process = fault.parameters.get("process") or fault.parameters.get("component")
    return fault.parameters.get("host") == name and process in ("etcd", PROCESS, None)
