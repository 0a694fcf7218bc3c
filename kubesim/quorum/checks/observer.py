"""Observers that check a quorum's members while they run. Each member calls the hooks of ``etcd.member.Observer`` on them.

The members are compared with a ``Reference``, a separate state that executes each committed entry once. A violation is a ``Broken`` error
with a rule code, such as S2, that ``rules.py`` names.
"""

from collections.abc import Callable, Iterable
from typing import Any

from kubesim.etcd.cluster import EtcdCluster
from kubesim.etcd.member import Member
from kubesim.etcd.raft import Entry, Message
from kubesim.quorum.checks.raft_rules import RaftRules, check_logs
from kubesim.quorum.checks.reference import Reference
from kubesim.quorum.checks.rules import Broken

COMPARED_EVERY = 8  # StepChecks compares a member's whole state with the reference once per this many entries


class Checks:
    """Compares each applied entry with the reference, and checks that no term has two leaders. ``check`` raises the first violation."""

    def __init__(self, reference: Reference | None = None) -> None:
        self.reference = reference or Reference()
        self.members: dict[int, Member] = {}
        self._leaders: dict[int, str] = {}  # by term
        self._violation: Broken | None = None

    @classmethod
    def attached_to(cls, etcd: EtcdCluster) -> "Checks":
        """Return checks that observe an already running cluster, starting from its current state."""
        members = [etcd.member(address) for address in etcd.hosts]
        checks = cls(Reference(max(members, key=lambda member: member.applied_index)))
        etcd.observer = checks
        for member in members:
            member.observer = checks
            checks.started(member)
        return checks

    def started(self, member: Member) -> None:
        """Subscribe to a member's changes of role, when it starts for the first time."""
        if member.member_id not in self.members:
            self.members[member.member_id] = member
            member.on_leader.append(self._leader_checker(member))

    def _leader_checker(self, member: Member) -> Callable[[], None]:
        """Check now that the member is not a second leader of its term, and return a function that repeats this check."""

        def check_leader() -> None:
            if member.is_leader:
                term = member.node.raft.term
                leader = self._leaders.setdefault(term, member.name)
                if leader != member.name:
                    self._report(Broken("S2", f"{leader} and {member.name} lead term {term}"))

        check_leader()
        return check_leader

    def applied(self, member: Member, entry: Entry, response: Any, error: Exception | None) -> None:
        """Compare the member with the reference."""
        if self._violation is None:
            try:
                self.reference.applied(member, entry, response if error is None else error)
            except Broken as violation:
                self._report(violation)

    def _report(self, violation: Broken) -> None:
        self._violation = self._violation or violation

    def sending(self, member: Member, message: Message) -> None:
        """Do nothing."""

    def expiring(self, member: Member, lease_id: int) -> None:
        """Do nothing."""

    def renewed(self, member: Member, lease_id: int, ttl_seconds: int) -> None:
        """Do nothing."""

    def stepped(self, member: Member) -> None:
        """Do nothing."""

    def check(self) -> None:
        """Raise the first violation so far; then check the running members' whole logs and states."""
        if self._violation is not None:
            raise self._violation
        running = [member for member in self.members.values() if member.is_running]
        check_logs(running)
        for member in self._up_to_date(running):
            self.reference.compare_current(member)

    def _up_to_date(self, members: Iterable[Member]) -> list[Member]:
        return [member for member in members if member.applied_index == self.reference.applied_index]


class StepChecks(Checks):
    """Also checks all of Raft's rules after every step and message of every member, and raises a violation at once."""

    def __init__(self) -> None:
        super().__init__(Reference(compared_every=COMPARED_EVERY))
        self.raft = RaftRules()

    def started(self, member: Member) -> None:
        """Check what the member has recovered from its disk."""
        super().started(member)
        self.raft.started(member)
        self.reference.compare_saved(member)

    def applied(self, member: Member, entry: Entry, response: Any, error: Exception | None) -> None:
        """Check that the entry is committed, and compare the member with the reference."""
        self.raft.applied(member, entry)
        super().applied(member, entry, response, error)

    def sending(self, member: Member, message: Message) -> None:
        """Check that the term, vote or entries that the message vouches for are already durable."""
        self.raft.sending(member, message)

    def stepped(self, member: Member) -> None:
        """Check everything that the step can have broken."""
        self.raft.stepped(member)

    def _report(self, violation: Broken) -> None:
        super()._report(violation)
        raise violation
