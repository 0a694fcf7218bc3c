"""The objects behind ``cluster.hosts``, as in ``cluster.hosts["master-1"].kill()``.

They wrap the control plane's ``Host`` and ``Hosts`` so that every failure goes through the fault injector and appears in its log.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Any

from kubesim.cluster.durations import Duration, duration_ns
from kubesim.cluster.journal import recorded
from kubesim.faults.contract import Fault
from kubesim.faults.hosts import Host, Hosts

# The kinds of fault that each repair method of a host ends.
FAULTS_ENDED_BY = {"restart": ("fail-host",), "resume": ("pause-host",), "rejoin": ("isolate-host",), "mend": ("cut-link", "slow-host")}
HOST_FAULT_KINDS = ("partition-hosts", "partition-members", "lossy-links", *(kind for kinds in FAULTS_ENDED_BY.values() for kind in kinds))


class _Proxy:
    """Forwards the attributes that a subclass does not override to ``wrapped``."""

    def __init__(self, cluster: Any, wrapped: Any) -> None:
        self._cluster, self._wrapped = cluster, wrapped

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped, name)


class InjectingHost(_Proxy, Host):
    """A ``Host`` whose failures are in the cluster's fault log."""

    def _inject(self, kind: str, **parameters: Any) -> None:
        self._cluster._begin(kind, host=self.name, name=self.name, **parameters)

    def kill(self, process: str | None = None) -> None:
        """Inject ``fail-host``."""
        self._inject("fail-host", process=process)

    def pause(self, process: str | None = None) -> None:
        """Inject ``pause-host``."""
        self._inject("pause-host", process=process)

    def isolate(self) -> None:
        """Inject ``isolate-host``."""
        self._inject("isolate-host")

    def slow(self, latency: Duration) -> None:
        """Inject ``slow-host``."""
        self._inject("slow-host", latency=f"{duration_ns('latency', latency)}ns")

    def slow_link(self, other: str, latency: Duration) -> None:
        """Inject ``slow-host`` for one link."""
        self._inject("slow-host", to=other, latency=f"{duration_ns('latency', latency)}ns")

    def cut(self, other: str, *, one_way: bool = False) -> None:
        """Inject ``cut-link``."""
        self._inject("cut-link", to=other, oneWay=bool(one_way))

    def restart(self, process: str | None = None) -> None:
        """End ``fail-host``."""
        _repair(self._cluster, self.name, "restart", process)

    def resume(self, process: str | None = None) -> None:
        """End ``pause-host``."""
        _repair(self._cluster, self.name, "resume", process)

    def rejoin(self) -> None:
        """End ``isolate-host``."""
        _repair(self._cluster, self.name, "rejoin")

    def mend(self, other: str) -> None:
        """End the faults of one link."""
        _repair(self._cluster, self.name, "mend", other)


class InjectingHosts(_Proxy, Hosts):
    """``Hosts`` whose failures are in the cluster's fault log."""

    def __getitem__(self, name: str) -> Host:
        return InjectingHost(self._cluster, self._wrapped[name])

    # Both were released with variadic signatures.
    def partition(self, *groups: Iterable[str], **kwargs: Any) -> None:
        """Inject ``partition-hosts`` in place of an earlier one; without groups, end it."""
        _partition(self._cluster, [list(group) for group in groups], **kwargs)

    def heal(self, *args: Any, **kwargs: Any) -> None:
        """End all faults of hosts."""
        _heal(self._cluster, *args, **kwargs)


@recorded
def _repair(cluster: Any, name: str, method: str, *arguments: str | None) -> None:
    """Call the repair ``method`` on the host ``name``, and mark the faults that this undoes as ended."""

    def is_undone(fault: Fault) -> bool:
        parameters = fault.parameters
        if fault.kind.name not in FAULTS_ENDED_BY[method]:
            return False
        if method == "mend":
            return {parameters["host"], parameters["to"]} == {name, *arguments}
        # Without a process argument, the repair applies to all processes of the host.
        return bool(parameters["host"] == name and arguments in ((), (None,), (parameters.get("process"),)))

    getattr(cluster.parts.hosts.states, method)(name, *arguments)
    cluster.faults.repaired(is_undone)


@recorded
def _partition(cluster: Any, groups: list[list[str]]) -> None:
    for name in chain(*groups):
        cluster.parts.hosts.known(name)  # raises for an unknown host, before the earlier partition is ended
    cluster.faults.repaired(lambda fault: fault.kind.name == "partition-hosts")
    if groups:
        cluster._begin("partition-hosts", groups=groups)


@recorded
def _heal(cluster: Any) -> None:
    cluster.parts.hosts.states.heal()
    cluster.faults.repaired(lambda fault: fault.kind.name in HOST_FAULT_KINDS)
