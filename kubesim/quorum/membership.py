"""The methods of ``Quorum`` that show and change its members.

A member's ``place`` is its address in the simulated network: its name followed by ``PLACE_SUFFIX``.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from kubesim.etcd.library.errors import Unavailable
from kubesim.etcd.membership import MemberInfo
from kubesim.etcd.raft import FOLLOWER, LEADER
from kubesim.etcd.requests import Request
from kubesim.faults.hosts import etcd_process
from kubesim.kernel.loop import PRIORITY_STANDING
from kubesim.quorum.client import Outcome, raise_for
from kubesim.quorum.environment import PLACE_SUFFIX, Environment, exclusive, member_name

MEMBERS_MAX = 9
ADMIN = "quorum-admin"  # the host from which changes of membership are sent


class MemberStatus(NamedTuple):
    """A member's current view of its own state, which may be stale.

    Attributes:
        state: ``"leader"``, ``"follower"``, ``"candidate"``, ``"paused"``, ``"down"`` or ``"removed"``.
        term: Its Raft term.
        revision: The revision of its store.
        is_learner: Whether it is a non-voting member, according to the member with the highest applied index.
    """

    state: str
    term: int
    revision: int
    is_learner: bool


class Membership:
    """The members of a quorum. A change is a request to the leader: it takes virtual time, and raises as a client's write does."""

    _environment: Environment

    @property
    @exclusive
    def members(self) -> list[str]:
        """The names of the members, oldest first, with learners and those that are down."""
        configured = self._configuration()
        return [member_name(place) for place in self._environment.places if place in configured]

    @property
    @exclusive
    def leader(self) -> str | None:
        """The running leader with the highest term, or None. After a partition it may not know yet that it has lost its majority."""
        member = self._environment.etcd.leader
        return None if member is None else member_name(member.name)

    @exclusive
    def status(self, member: str) -> MemberStatus:
        """Read a member's state directly, without sending a request. Raises ValueError for an unknown name."""
        found = self._environment.member(member)
        raft = found.node.raft
        role = "leader" if raft.role == LEADER else "follower" if raft.role == FOLLOWER else "candidate"
        info = self._configuration().get(found.name)
        state = "removed" if info is None else "down" if not found.is_running else "paused" if found.is_paused else role
        return MemberStatus(state, raft.term, found.state.store.revision, info is not None and info.is_learner)

    def _configuration(self) -> dict[str, MemberInfo]:
        """Return the members by address. Merges all members' views, since a restarted member's is stale until it has replayed its log."""
        members = [machine.member for machine in self._environment.etcd.machines.values()]
        members.sort(key=lambda member: member.applied_index)
        removed = {member_id for member in members for member_id in member.members.removed}
        known = (info for member in members for info in member.members.by_id.values())
        return {info.host: info for info in known if info.member_id not in removed}

    def add_member(self, name: str | None = None, *, learner: bool = False) -> str:
        """Add a member on a new host, start it with an empty disk, and return its name. A learner gets the log but has no vote.

        After ``OutcomeUnknown``, the member starts if and when the change is applied.
        """
        hosts = self._environment.hosts
        if name is None:
            name = next(free for number in range(1, len(hosts) + 2) if (free := f"etcd-{number}") not in hosts)
        if not isinstance(name, str) or not name or name in hosts:
            raise ValueError(f"name is {name!r}; expected a string that no host has had")
        if len(self.members) >= MEMBERS_MAX:
            raise ValueError(f"the quorum has {MEMBERS_MAX} members, which is the limit")
        self._ask_leader(("member_add", name + PLACE_SUFFIX, learner))
        self._start_added()
        return name

    @exclusive
    def _start_added(self) -> None:
        """Start the members that are in the configuration and have no host yet."""
        environment, configured = self._environment, self._configuration()
        for place, info in configured.items():
            if place not in environment.places and place.endswith(PLACE_SUFFIX):
                environment.etcd.add_member(info.member_id, place, configured.values())
                environment.places.append(place)
                environment.hosts.add(member_name(place), [etcd_process(environment.etcd, member_name(place))])
                for listener in environment.on_member:
                    listener(place)

    def promote(self, member: str) -> None:
        """Give a learner a vote. Raises EtcdError if it has not caught up with the leader."""
        self._ask_leader(("member_promote", self._environment.member(member).member_id))

    def remove_member(self, member: str) -> None:
        """Remove a member permanently. It shuts down one second after it learns of its removal."""
        member_id = self._environment.member(member).member_id
        if self.members == [member]:
            raise ValueError(f"{member} is the last member, and cannot be removed")
        self._ask_leader(("member_remove", member_id))

    def move_leader(self, member: str) -> None:
        """Hand the leadership over to a member, as ``etcdctl move-leader`` does."""
        self._ask_leader(("move_leader", self._environment.member(member).member_id))

    def _ask_leader(self, request: Request) -> None:
        environment = self._environment
        etcd, timeout_ns = environment.etcd, environment.etcd.settings.request_timeout_ns
        if not environment.driver.run_until(self._has_settled_leader, timeout_ns):
            raise Unavailable(f"{request[0]}: the quorum has no leader. The request had no effect")

        def send(done: Callable[[Outcome], None]) -> None:
            def returned(response: Any, error: Exception | None) -> None:
                done((response, error))

            places = [etcd.leader.name] if etcd.leader is not None else environment.places
            environment.client_host(ADMIN).connect(places, 2 * timeout_ns).submit(request, returned)

        _, error = environment.driver.wait(send)
        if error is not None:
            if request[0] == "member_add" and getattr(error, "is_unknown", False):
                self._start_when_added(request[1])
            raise_for(request, error)

    def _has_settled_leader(self) -> bool:
        """Raft ignores a change of membership until the leader has applied the entries of earlier terms."""
        leader = self._environment.etcd.leader
        return leader is not None and not leader.is_paused and leader.begun_term == leader.node.raft.term

    @exclusive
    def _start_when_added(self, place: str) -> None:
        """After an add with an unknown outcome, check once per election timeout, and start the member when the add has been applied."""
        environment = self._environment
        self._start_added()
        if place not in environment.places:
            environment.kernel.after(environment.etcd.settings.election_ns, self._start_when_added, place, priority=PRIORITY_STANDING)
