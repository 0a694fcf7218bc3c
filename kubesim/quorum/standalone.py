"""Build the network, the etcd members and the fault injector for a ``Quorum``.

This is used when the ``Quorum`` stands alone, and is not the etcd of a Kubernetes ``Cluster``.
"""

import warnings
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import cast

from kubesim.api.problems import Problem
from kubesim.etcd.members.member_settings import MemberSettings
from kubesim.etcd.simulated.cluster import EtcdCluster
from kubesim.etcd.simulated.disk import DiskProfile
from kubesim.faults.contract import Target, Undo
from kubesim.faults.hosts import Host, Hosts, etcd_process
from kubesim.faults.injector import Injector
from kubesim.faults.scenario import ScenarioError
from kubesim.hosting.threads import Processes
from kubesim.kernel.loop import Kernel
from kubesim.kernel.network import LinkProfile, Network
from kubesim.kernel.time import SECOND
from kubesim.quorum.checks.observer import Checks
from kubesim.quorum.environment import ADDRESS_SUFFIX, Environment

WATCH_PROGRESS_NS = 5 * SECOND
ELECTION_TICKS = 10
DELAY_NS_MAX = 2**62 - 1  # 146 years. A delay and its jitter must fit in 64 bits
START_ELECTIONS_MAX = 100  # the first election may take this many election timeouts


@dataclass(frozen=True, slots=True)
class Timing:
    """The delays without faults. A message or an fsync takes between its latency and twice that."""

    latency_ns: int
    fsync_ns: int
    election_ns: int


def standalone(kernel: Kernel, member_count: int, timing: Timing, snapshot_count: int, checks: Checks | None) -> Environment:
    """Start each member on a separate host, and run until they have a leader. Raises ValueError if they cannot elect one.

    A member takes a snapshot after every ``snapshot_count`` applied entries. ``checks``, if given, observes the members and verifies their
    correctness. The returned ``Environment`` bundles the members, their hosts and the fault injector.
    """
    latency_ns = min(timing.latency_ns, DELAY_NS_MAX)
    fsync_ns = min(timing.fsync_ns, DELAY_NS_MAX)
    link = LinkProfile(latency_ns=latency_ns, jitter_ns=latency_ns)
    network = Network(kernel, link)
    names = [f"etcd-{number}" for number in range(1, member_count + 1)]
    settings = MemberSettings(
        heartbeat_ns=timing.election_ns // ELECTION_TICKS,
        election_ticks=ELECTION_TICKS,
        snapshot_count=snapshot_count,
        catch_up_count=snapshot_count // 2,  # the entries that stay in the log after a snapshot, for slow followers
        progress_ns=WATCH_PROGRESS_NS,
    )
    etcd = EtcdCluster(
        kernel,
        network,
        hosts=[name + ADDRESS_SUFFIX for name in names],
        settings=settings,
        disk=DiskProfile(fsync_ns=fsync_ns, jitter_ns=fsync_ns),
        link=replace(link, is_background=True),  # messages between members are background events, which idle detection ignores
        observer=checks,
    )
    hosts = Hosts(network, link)
    for name in names:
        hosts.add(name, [etcd_process(etcd, name)])
    faults = QuorumTarget(kernel, hosts).faults
    processes = Processes(kernel)
    environment = Environment(etcd, hosts, faults, processes.spawn, checks)
    environment.processes = processes
    if not environment.driver.run_until(lambda: _has_started(etcd), START_ELECTIONS_MAX * settings.election_ns):
        raise ValueError("the members elect no leader; expected an election_timeout well above the latency and the fsync time")
    environment.begin(kernel.now_ns)  # times count from here, after the first election
    return environment


def _has_started(etcd: EtcdCluster) -> bool:
    """Whether every member has applied the published names of all members. Until then, membership changes may be refused."""
    memberships = (machine.member.members for machine in etcd.machines.values())  # each member's own copy of the member list
    return all(info.name for membership in memberships for info in membership.by_id.values())


class QuorumTarget:
    """What the fault injector acts on. It implements only the part of ``faults.contract.Target`` that host faults need."""

    def __init__(self, kernel: Kernel, hosts: Hosts) -> None:
        self.kernel = kernel
        self._hosts = hosts
        self.faults = Injector(cast(Target, self))

    def warn(self, problem: Problem) -> None:
        """Issue a Python warning."""
        warnings.warn(str(problem), stacklevel=2)

    def hosts(self) -> Sequence[str]:
        """Return the names of the members' and the clients' hosts."""
        return list(self._hosts)

    def host(self, name: str) -> Host:
        return self._hosts[name]

    def crash(self, component: str, host: str) -> Undo:
        """Kill a host's process. Return a function that ends the fault, which restarts the process if the host is up."""
        return self._hosts.states.kill(host, component)

    def slow_disk(self, host: str, latency_ns: int) -> Undo:
        """Set a member's fsync latency. Return a function that ends the fault."""
        process = self._hosts[host].processes.get("etcd")
        if process is None or process.member is None:
            raise ScenarioError(f'host: "{host}": there is no etcd on it')
        return process.member.slow_disk(latency_ns)
