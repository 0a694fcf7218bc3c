"""The methods of ``Quorum`` that let real etcd clients reach its members. The servers are in ``kubesim.server.etcd.simulated``."""

from typing import Literal, NamedTuple, Protocol, Self

from kubesim.quorum.environment import Environment, exclusive
from kubesim.quorum.failing import Where, name_of
from kubesim.quorum.membership import Membership

EXTERNAL = "external"  # the host of the real clients that have none of their own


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
        """The address at which a client on this host reaches a member."""


class Serving(Membership):
    """Real clients. Their bytes cross the simulated network, so all faults apply to them."""

    _environment: Environment
    _servers: Servers | None = None

    def serve(self, time: Literal["real", "virtual"] = "real") -> Self:
        """Serve etcd's API for each member on loopback until ``close``, and return the quorum.

        Args:
            time: With ``"real"``, a thread runs the quorum by the wall clock, and any client works, also in another process. The run
                is not deterministic. With ``"virtual"`` it is, but only spawned functions are served, and only over Python's sockets.

        Raises:
            RuntimeError: It has been served before, or belongs to a cluster.
        """
        environment = self._environment
        if time not in ("real", "virtual"):
            raise ValueError(f'time is {time!r}; expected "real" or "virtual"')
        if environment.processes is None:
            raise RuntimeError("the quorum of a cluster cannot be served, since it stores decoded objects; use its client()")
        if self._servers is not None:
            raise RuntimeError("the quorum has been served before; serve can be called once")
        if time == "real" and environment.process_name() is not None:
            raise RuntimeError('a spawned function cannot serve in real time; call serve outside it, or use time="virtual"')
        from kubesim.server.etcd.simulated.endpoints import Endpoints

        servers = self._servers = Endpoints(environment, environment.processes)
        environment.on_member.append(servers.add_member)
        environment.copy_obstacle = lambda: "it is served"
        environment.closing.callback(setattr, self, "_servers", _Closed())
        servers.wait_until_published()
        if time == "real":
            servers.follow_real_time()
        return self

    @property
    def endpoints(self) -> list[Endpoint]:
        """The address of each member, in the order of ``members``; see ``endpoint``."""
        return [self.endpoint(member) for member in self.members]

    @exclusive
    def endpoint(self, member: str, client: Where | None = None) -> Endpoint:
        """Return the address of a member. Raises RuntimeError unless the quorum is served.

        Args:
            member: Its name.
            client: The host on which a client that uses this address runs, for faults such as ``partition``. In a spawned function
                the default is the function's host, and otherwise ``"external"``.
        """
        if self._servers is None:
            raise RuntimeError("the quorum is not served; call serve() first")
        self._environment.member(member)
        return self._servers.endpoint(member, name_of(client or self._environment.process_name() or EXTERNAL))


class _Closed:
    def endpoint(self, member: str, client: str) -> Endpoint:
        raise RuntimeError("the quorum is closed, and no longer served")
