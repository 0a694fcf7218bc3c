"""The methods of ``Quorum`` that let real etcd clients connect to its members.

The servers themselves are in ``kubesim.server.etcd.simulated``.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, NamedTuple, Protocol, Self

from kubesim.quorum.environment import Environment, exclusive
from kubesim.quorum.failing import HostLike, name_of
from kubesim.quorum.membership import MembershipMethods

EXTERNAL = "external"  # the simulated host to which real clients belong by default


class Endpoint(NamedTuple):
    """The loopback address of a member, for gRPC and for the JSON gateway. ``str`` gives ``host:port``."""

    member: str
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        """The address as ``http://host:port``."""
        return f"http://{self}"


class Servers(Protocol):
    """The listeners of a served quorum."""

    def endpoint(self, member: str, client: str) -> Endpoint:
        """Return the address at which a client on the simulated host ``client`` reaches a member."""

    def spawn(
        self, command: Sequence[object], name: str | None, timeout: float, env: Mapping[str, str], members: Callable[[], list[str]]
    ) -> Any:
        """Start a command on a client host of its own."""


class ServingMethods(MembershipMethods):
    """The base class of ``Quorum`` that serves real clients. Their traffic crosses the simulated network, so all faults apply to it."""

    _environment: Environment
    _servers: Servers | None = None

    def serve(self, time: Literal["real", "virtual"] = "real") -> Self:
        """Serve etcd's API for each member on loopback until ``close``, and return the quorum.

        Args:
            time: With ``"real"``, a thread runs the quorum by the wall clock, and any client works, also in another process. The run
                is not deterministic. With ``"virtual"``, the run is deterministic, but only functions started by ``spawn`` are
                served, and only over Python's sockets.

        Raises:
            RuntimeError: The quorum has been served before, or belongs to a cluster.
        """
        environment = self._environment
        if time not in ("real", "virtual"):
            raise ValueError(f'time is {time!r}; expected "real" or "virtual"')
        if environment.processes is None:  # only the etcd of a Kubernetes ``Cluster`` has no manager of spawned functions
            raise RuntimeError("the quorum of a cluster cannot be served, since it stores decoded objects; use its client()")
        if self._servers is not None:
            raise RuntimeError("the quorum has been served before; serve can be called once")
        if time == "real" and environment.process_name() is not None:
            raise RuntimeError('a spawned function cannot serve in real time; call serve outside it, or use time="virtual"')
        from kubesim.server.etcd.simulated.endpoints import Endpoints

        servers = self._servers = Endpoints(environment, environment.processes, is_virtual=time == "virtual")
        environment.on_member_added.append(servers.add_member)
        environment.copy_obstacle = lambda: "it is served"  # the reason that is reported on an attempt to copy the quorum
        environment.closing.callback(setattr, self, "_servers", _ClosedServers())
        servers.wait_until_published()
        if time == "real":
            servers.follow_real_time()
        return self

    def _spawn_command(self, command: Sequence[object], name: str | None, timeout: float, env: Mapping[str, str]) -> Any:
        if self._servers is None:
            self.serve("virtual")
        assert self._servers is not None
        return self._servers.spawn(command, name, timeout, env, lambda: self.members)

    @property
    def endpoints(self) -> list[Endpoint]:
        """The address of each member, in the order of ``members``; see ``endpoint``."""
        return [self.endpoint(member) for member in self.members]

    @exclusive  # locks out the thread that runs the quorum in real time
    def endpoint(self, member: str, client: HostLike | None = None) -> Endpoint:
        """Return the address of a member. Raises RuntimeError unless the quorum is served.

        Args:
            member: The member's name.
            client: The simulated host to which connections to this address are attributed, so that faults such as ``partition`` apply
                to them. The default is ``"external"``, or the function's host inside a function started by ``spawn``.
        """
        if self._servers is None:
            raise RuntimeError("the quorum is not served; call serve() first")
        self._environment.member(member)  # raises ValueError for an unknown name
        return self._servers.endpoint(member, name_of(client or self._environment.process_name() or EXTERNAL))


class _ClosedServers:
    def spawn(self, *arguments: object) -> Any:
        raise RuntimeError("the quorum is closed, and no longer served")

    def endpoint(self, member: str, client: str) -> Endpoint:
        raise RuntimeError("the quorum is closed, and no longer served")
