"""The methods of ``Quorum`` that show and change its members.

``_environment`` holds the cluster's components: its etcd members, their hosts and the event loop. ``@exclusive`` takes the lock that keeps
another thread from running the simulation during the call.

A member's address in the simulated network is its name followed by ``ADDRESS_SUFFIX``. The etcd layer identifies members by this address,
in ``Member.name`` and ``MemberInfo.host``.
"""

from collections.abc import Callable
from typing import NamedTuple

from kubesim.api.plain import plain_name
from kubesim.etcd.library.errors import Unavailable
from kubesim.etcd.members.member_requests import MemberAdd, MemberPromote, MemberRemove, MoveLeader
from kubesim.etcd.members.membership import HEALTHY_AFTER_NS, MemberInfo
from kubesim.etcd.raft import FOLLOWER, LEADER
from kubesim.etcd.requests import Request
from kubesim.etcd.unavailable import Unhealthy
from kubesim.faults.hosts import etcd_process
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.quorum.client import raise_user_error
from kubesim.quorum.environment import ADDRESS_SUFFIX, Environment, exclusive, member_name
from kubesim.types import MaybeNone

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


class MembershipMethods:
    """The base class of ``Quorum`` that has its membership methods.

    A change is a request to the leader, so it takes virtual time and raises the same errors as a client's write. As in etcd, one that
    would leave no majority of connected members is refused as ``Unavailable``. A member counts after 5 s, which the call waits for.
    """

    _environment: Environment

    @property
    @exclusive
    def members(self) -> list[str]:
        """The names of the members, oldest first, including learners and members that are down."""
        configured = self._configuration()
        return [member_name(address) for address in self._environment.member_addresses if address in configured]

    @property
    @exclusive
    def leader(self) -> str | MaybeNone:
        """The running leader with the highest term, or None. After a partition it may not know yet that it has lost its majority."""
        member = self._environment.etcd.leader
        return None if member is None else member_name(member.name)

    @exclusive
    def status(self, member: str) -> MemberStatus:
        """Read a member's state directly, without sending a request. Raises ValueError for an unknown name."""
        etcd_member = self._environment.member(member)
        raft = etcd_member.node.raft
        info = self._configuration().get(etcd_member.name)
        if info is None:
            state = "removed"
        elif not etcd_member.is_running:
            state = "down"
        elif etcd_member.is_paused:
            state = "paused"
        else:
            state = {LEADER: "leader", FOLLOWER: "follower"}.get(raft.role, "candidate")
        return MemberStatus(state, raft.term, etcd_member.state.store.revision, info is not None and info.is_learner)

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
            candidates = (f"etcd-{number}" for number in range(1, len(hosts) + 2))
            name = next(candidate for candidate in candidates if candidate not in hosts)
        if not isinstance(name, str) or not name or name in hosts:
            raise ValueError(f"name is {name!r}; expected a string that no host has had")
        if len(self.members) >= MEMBERS_MAX:
            raise ValueError(f"the quorum has {MEMBERS_MAX} members, which is the limit")
        self._send_to_leader(MemberAdd(name + ADDRESS_SUFFIX, learner))
        self._start_added_members()
        return plain_name(name)

    @exclusive
    def _start_added_members(self) -> None:
        """Start the members that are in the configuration and have no host yet."""
        environment, configured = self._environment, self._configuration()
        for address, info in configured.items():
            if address not in environment.member_addresses and address.endswith(ADDRESS_SUFFIX):
                environment.etcd.add_member(info.member_id, address, configured.values())
                environment.member_addresses.append(address)
                environment.hosts.add(member_name(address), [etcd_process(environment.etcd, member_name(address))])
                for listener in environment.on_member_added:
                    listener(address)

    def promote(self, member: str) -> None:
        """Give a learner a vote. Raises EtcdError if it has not caught up with the leader."""
        self._send_to_leader(MemberPromote(self._environment.member(member).member_id))

    def remove_member(self, member: str) -> None:
        """Remove a member permanently. It shuts down one second after it learns of its removal."""
        member_id = self._environment.member(member).member_id
        if self.members == [member]:
            raise ValueError(f"{member} is the last member, and cannot be removed")
        self._send_to_leader(MemberRemove(member_id))

    def move_leader(self, member: str) -> None:
        """Hand the leadership over to a member, as ``etcdctl move-leader`` does."""
        self._send_to_leader(MoveLeader(self._environment.member(member).member_id))

    def _send_to_leader(self, request: Request) -> None:
        """Wait for a leader, send it ``request``, and wait for the response."""
        environment = self._environment
        if not environment.driver.run_until(self._has_ready_leader, environment.etcd.settings.request_timeout_ns):
            raise Unavailable(f"{request.kind}: the quorum has no leader. The request had no effect")

        error = self._attempt(request)
        if isinstance(error, Unhealthy) and (wait_ns := self._until_healthy_ns()):
            environment.driver.run_for(wait_ns)
            error = self._attempt(request)
        if error is not None:
            if isinstance(request, MemberAdd) and getattr(error, "is_outcome_unknown", False):  # the add may still be applied
                self._start_when_added(request.host)
            raise_user_error(request, error)

    def _attempt(self, request: Request) -> Exception | None:
        environment, etcd = self._environment, self._environment.etcd

        def send(done: Callable[[Exception | None], None]) -> None:
            endpoints = [etcd.leader.name] if etcd.leader is not None else environment.member_addresses
            client = environment.client_host(ADMIN).connect(endpoints, 2 * etcd.settings.request_timeout_ns)
            client.submit(request, lambda response, error: done(error))

        return environment.driver.wait(send)

    @exclusive
    def _until_healthy_ns(self) -> int:
        """Return how long the leader's youngest connection needs before etcd counts it, or 0 if waiting would change nothing."""
        etcd = self._environment.etcd
        ages_ns = [etcd.connections.age_ns(etcd.leader.name, peer) for peer in etcd.hosts] if etcd.leader is not None else []
        return max([0, *(HEALTHY_AFTER_NS - age_ns for age_ns in ages_ns if age_ns is not None)])

    def _has_ready_leader(self) -> bool:
        """Whether a leader has applied the entries of earlier terms. Until then, Raft ignores membership changes."""
        leader = self._environment.etcd.leader
        return leader is not None and not leader.is_paused and leader.established_term == leader.node.raft.term

    @exclusive
    def _start_when_added(self, address: str) -> None:
        """After an add with an unknown outcome, check once per election timeout, and start the member when the add has been applied."""
        environment = self._environment
        self._start_added_members()
        if address not in environment.member_addresses:
            environment.kernel.after(environment.etcd.settings.election_ns, self._start_when_added, address, priority=PRIORITY_BACKGROUND)
