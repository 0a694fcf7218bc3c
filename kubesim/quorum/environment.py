"""What a quorum and its clients run in: the kernel, the hosts, the faults and the recording. A ``Cluster`` supplies its own."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import wraps
from typing import Any, TypeVar, cast

from kubesim.etcd.cluster import EtcdCluster
from kubesim.etcd.member import Member
from kubesim.etcd.requests import Request
from kubesim.faults.hosts import Hosts
from kubesim.faults.injector import Injector
from kubesim.kernel.loop import Kernel
from kubesim.process import Process, Processes, in_process, sleep, wait, wait_until
from kubesim.process.current import current
from kubesim.quorum.checks.history import History
from kubesim.quorum.checks.observer import Checks
from kubesim.quorum.client_host import ClientHost

Result = TypeVar("Result")
Method = TypeVar("Method", bound=Callable[..., Any])
PLACE_SUFFIX = "/etcd"  # a member's place in the network is its name and this


class Driver:
    """Lets virtual time pass as fast as it can. A served quorum has a subclass that follows the wall clock."""

    def __init__(self, kernel: Kernel) -> None:
        self.kernel = kernel

    def exclusive(self) -> AbstractContextManager[object]:
        """Keep other threads from running the kernel inside this block."""
        return nullcontext()

    def wait(self, start: Callable[[Callable[[Result], None]], object], timeout_ns: int | None = None) -> Result:
        """Call ``start(done)``, and return the argument of ``done``. Raises TimeoutError."""
        return wait(self.kernel, start, timeout_ns)

    def run_for(self, duration_ns: int) -> None:
        """Let time pass."""
        if in_process(self.kernel) or self.kernel.is_running:
            sleep(self.kernel, duration_ns)
        else:
            from kubesim.drive import virtual

            virtual.run(self.kernel, self.kernel.now_ns + duration_ns)

    def skip(self, duration_ns: int) -> None:
        """Let time pass without waiting for the wall clock."""
        self.run_for(duration_ns)

    def run_until(self, predicate: Callable[[], object], timeout_ns: int) -> bool:
        """Let time pass until the predicate holds; return False after the timeout."""
        return wait_until(self.kernel, predicate, timeout_ns)


class Environment:
    """The parts of a quorum. Without ``checks``, nothing is recorded."""

    def __init__(self, etcd: EtcdCluster, hosts: Hosts, faults: Injector, spawn: Callable[..., Process], checks: Checks | None) -> None:
        self.kernel = etcd.kernel
        self.etcd = etcd
        self.hosts = hosts
        self.faults = faults
        self.spawn = spawn
        self.processes: Processes | None = None  # of a quorum without a cluster; only that can be served
        self.checks = checks
        self.start_ns = self.kernel.now_ns
        self.history: History | None = None
        self.driver = Driver(self.kernel)
        self.places = etcd.hosts  # of the members, with those that were removed; clients share this list
        self.client_hosts: dict[str, ClientHost] = {}
        self.on_member: list[Callable[[str], object]] = []  # called with the place of a member that was added
        self.closing = ExitStack()
        self.copy_obstacle: Callable[[], str] = str  # why it cannot be branched, if so

    def begin(self, start_ns: int) -> None:
        """Count time from ``start_ns``, and record the clients from now on."""
        self.start_ns = start_ns
        if self.checks is not None:
            self.history = History(self.kernel, start_ns)

    def member(self, name: str) -> Member:
        """The member with a name, also one that was removed. Raises ValueError if there never was one."""
        if f"{name}{PLACE_SUFFIX}" not in self.places:
            raise ValueError(f"there is no member {name!r}; expected one of {', '.join(map(member_name, self.places))}")
        return self.etcd.member(name + PLACE_SUFFIX)

    def client_host(self, name: str) -> ClientHost:
        """The host of the clients and the process with a name; it is added at its first use."""
        if name not in self.client_hosts:
            if not isinstance(name, str) or not name or name in self.hosts:
                raise ValueError(f"name is {name!r}; expected a string that is not the name of a member or another host")
            self.client_hosts[name] = ClientHost(name, self.etcd, self.hosts)
        return self.client_hosts[name]

    def process_name(self) -> str | None:
        """The name of the calling spawned function, if it is one."""
        return str(current.thread.runtime.name) if in_process(self.kernel) else None

    def admit(self, request: Request) -> None:
        """Raise ValueError for a request that clients may not send here."""

    def exported(self, response: Any) -> Any:
        """Return a response, or a list of events, as users get it."""
        return response


def member_name(place: str) -> str:
    """The name of the member at a place in the network."""
    return place.removesuffix(PLACE_SUFFIX)


def exclusive(method: Method) -> Method:
    """Mark a method that uses the simulation without waiting. While the quorum is served, another thread runs the kernel."""

    @wraps(method)
    def call(self: Any, /, *arguments: Any, **options: Any) -> Any:
        with self._environment.driver.exclusive():
            return method(self, *arguments, **options)

    return cast(Method, call)
