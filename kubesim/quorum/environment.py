"""The state that a ``Quorum`` shares with its clients: the event loop, the members, the hosts and the faults.

``standalone.py`` builds the environment for an etcd without Kubernetes. A ``Cluster`` uses a subclass to expose its own etcd as a quorum. A
quorum is *served* when real etcd clients can connect to it (``Quorum.serve``).
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import wraps
from typing import Any, cast

from kubesim.etcd.members.member import Member
from kubesim.etcd.requests import Request
from kubesim.etcd.simulated.cluster import EtcdCluster
from kubesim.faults.hosts import Hosts
from kubesim.faults.injector import Injector
from kubesim.hosting.threads import Process, Processes, in_process, sleep, wait, wait_until
from kubesim.hosting.threads.current import current
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND
from kubesim.quorum.checks.history import History
from kubesim.quorum.checks.observer import Checks
from kubesim.quorum.client_host import ClientHost
from kubesim.quorum.linearizability.recorder import Recorder
from kubesim.quorum.traffic import Traffic

ADDRESS_SUFFIX = "/etcd"  # a member's address in the simulated network is its name followed by this


class Driver:
    """Advances virtual time as fast as possible. A quorum that is served in real time uses a subclass that follows the wall clock."""

    def __init__(self, kernel: Kernel) -> None:
        self.kernel = kernel

    def exclusive(self) -> AbstractContextManager[object]:
        """Keep other threads from running the kernel inside this block."""
        return nullcontext()

    def wait[Result](self, start: Callable[[Callable[[Result], None]], object], timeout_ns: int | None = None) -> Result:
        """Call ``start(done)``, advance time until ``done(result)`` is called, and return the result. Raises TimeoutError."""
        return wait(self.kernel, start, timeout_ns)

    def run_for(self, duration_ns: int) -> None:
        """Advance virtual time by a duration."""
        if in_process(self.kernel) or self.kernel.is_running:  # the caller is inside the simulation, so it must not run the kernel itself
            sleep(self.kernel, duration_ns)
        else:
            from kubesim.drive import virtual

            virtual.run(self.kernel, self.kernel.now_ns + duration_ns)

    def skip(self, duration_ns: int) -> None:
        """Advance virtual time without waiting for the wall clock."""
        self.run_for(duration_ns)

    def run_until(self, predicate: Callable[[], object], timeout_ns: int) -> bool:
        """Advance virtual time until the predicate is true. Return False if the timeout comes first."""
        return wait_until(self.kernel, predicate, timeout_ns)


class Environment:
    """The components of a quorum.

    ``spawn`` starts a user's function as a simulated process. ``history`` records the clients' calls for the consistency ``checks``; if
    ``checks`` is None, nothing is recorded.
    """

    def __init__(self, etcd: EtcdCluster, hosts: Hosts, faults: Injector, spawn: Callable[..., Process], checks: Checks | None) -> None:
        self.kernel = etcd.kernel
        self.etcd = etcd
        self.hosts = hosts
        self.faults = faults
        self.spawn = spawn
        self.processes: Processes | None = None  # runs spawned functions; None in a Cluster, whose quorum cannot be served
        self.checks = checks
        self.start_ns = self.kernel.now_ns
        self.history: History | None = None
        self.driver = Driver(self.kernel)
        self.member_addresses = etcd.hosts  # the addresses of all members, including removed ones; clients share this list
        self.client_hosts: dict[str, ClientHost] = {}
        self.recorders: list[Recorder] = []
        self.traffic = Traffic()
        self.on_member_added: list[Callable[[str], object]] = []  # called with the address of a member that was added
        self.closing = ExitStack()  # the cleanup that ``Quorum.close`` runs
        self.copy_obstacle: Callable[[], str] = lambda: ""  # returns why the simulation cannot be copied, or "" if it can

    def begin(self, start_ns: int) -> None:
        """Count time from ``start_ns``, and record the clients from now on."""
        self.start_ns = start_ns
        if self.checks is not None:
            self.history = History(self.kernel, start_ns)

    @property
    def elapsed_seconds(self) -> float:
        """The virtual seconds since ``begin``."""
        return (self.kernel.now_ns - self.start_ns) / SECOND

    def newest_member(self) -> Member:
        """Return the member that is most up to date."""
        return max(map(self.etcd.member, self.member_addresses), key=lambda member: member.applied_index)

    def member(self, name: str) -> Member:
        """Return the member with this name, even if it was removed. Raises ValueError if there never was one."""
        if f"{name}{ADDRESS_SUFFIX}" not in self.member_addresses:
            raise ValueError(f"there is no member {name!r}; expected one of {', '.join(map(member_name, self.member_addresses))}")
        return self.etcd.member(name + ADDRESS_SUFFIX)

    def client_host(self, name: str) -> ClientHost:
        """Return the client host with this name, creating it on first use. Raises ValueError if another host has the name."""
        if name not in self.client_hosts:
            if not isinstance(name, str) or not name or name in self.hosts:
                raise ValueError(f"name is {name!r}; expected a string that is not the name of a member or another host")
            self.client_hosts[name] = ClientHost(name, self.etcd, self.hosts, self.traffic)
        return self.client_hosts[name]

    def process_name(self) -> str | None:
        """Return the name of the spawned function that is calling, or None if the caller is not one."""
        return str(current.thread.runtime.name) if in_process(self.kernel) else None

    def admit(self, request: Request) -> None:
        """Raise ValueError for a request that clients may not send. This base class allows all requests."""

    def to_user_form(self, response: Any) -> Any:
        """Convert a response, or a list of events, to the form that users get. This base class returns it unchanged."""
        return response


def member_name(address: str) -> str:
    return address.removesuffix(ADDRESS_SUFFIX)


def exclusive[Method: Callable[..., Any]](method: Method) -> Method:
    """Decorate a method so that it holds the driver's lock. The method must not wait for virtual time to pass.

    The lock is needed while the quorum is served in real time, because another thread then runs the kernel.
    """

    @wraps(method)
    def call(self: Any, /, *arguments: Any, **options: Any) -> Any:
        with self._environment.driver.exclusive():
            return method(self, *arguments, **options)

    return cast(Method, call)
