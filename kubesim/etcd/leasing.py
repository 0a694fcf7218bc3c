"""Leases in a cluster. Only the leader knows their deadlines, so it alone renews them and revokes the expired ones.

A new leader takes over once it has applied all entries of older terms: it restarts every TTL and adds an election timeout. Every 500 ms it
proposes to revoke the expired leases, and it repeats a lost proposal after 3 s. A leader that has missed three ticks, because it was paused
or hung in an fsync, may have been deposed without noticing. It has a quorum confirm it before it renews or revokes.

Upstream: etcd ``server/lease/lessor.go``, ``server/etcdserver/v3_server.go`` (LeaseRenew), ``server.go`` (revokeExpiredLeases).
"""

from collections.abc import Callable
from typing import Any

from kubesim.etcd.member import Member, Proposal
from kubesim.etcd.raft import NONE
from kubesim.etcd.requests import Request, execute
from kubesim.etcd.unavailable import ConnectionLost, RequestTimeout
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.timer import Timer

RETRY_NS = 500 * MILLISECOND
REVOKE_AGAIN_NS = 3 * SECOND
REVOKED_PER_CHECK_MAX = 500

Done = Callable[[Any, Exception | None], object]


class Leasing:
    """One member's part in leases: expiry while it leads, and forwarding to the leader while it does not."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.is_primary = False  # it is the leader and has taken over the leases
        self._expiry_timer = Timer(member.kernel)
        self._promotion = 0  # counts the takeovers, so that a timer of an earlier one does nothing
        self._number = 0
        self._waiting: dict[int, tuple[Request, Done, int]] = {}  # number -> (request, callback, deadline)
        member.on_term_begun.append(self._promote)
        member.on_leader.append(self._leader_changed)
        member.on_stop.append(self._stopped)
        member.on_message["forward"] = self._forwarded
        member.on_message["forwarded"] = self._answered

    # -- expiry

    def next_expiry_in_ns(self) -> int | None:
        """How long no lease can expire, in the kernel's time; None without leases."""
        clock = self.member.clock
        check_ns = self.member.state.leases.next_check_ns()
        return None if check_ns is None else clock.delay_ns(check_ns - clock.now_ns)

    def suspend(self) -> None:
        """Stop checking for expired leases. The caller resumes within ``next_expiry_in_ns``."""
        self._expiry_timer.suspend()

    def resume(self) -> None:
        """Undo ``suspend``."""
        self._expiry_timer.resume(self.member.clock.delay_ns(self.member.settings.lease_look_ns))

    def _promote(self) -> None:
        member = self.member
        member.state.leases.promote(member.clock.now_ns, member.settings.election_ns)
        self.is_primary = True
        self._promotion += 1
        member.start_timer(self._expiry_timer, member.settings.lease_look_ns, self._expire, self._promotion)

    def _leader_changed(self) -> None:
        if self.is_primary and not self.member.is_leader:
            self.is_primary = False
            self._expiry_timer.cancel()

    def _expire(self, promotion: int) -> None:
        member = self.member
        if promotion != self._promotion:
            return  # it was queued while the process was paused
        member.start_timer(self._expiry_timer, member.settings.lease_look_ns, self._expire, promotion)
        if member.is_trusted:
            self._revoke_expired()
        else:
            member.confirm(lambda error: None if error is not None else self._revoke_expired())

    def _revoke_expired(self) -> None:
        member = self.member
        if not (self.is_primary and member.is_leader):
            return
        now_ns = member.clock.now_ns
        leases = member.state.leases
        for position, lease_id in enumerate(leases.expired(now_ns)):
            if position >= REVOKED_PER_CHECK_MAX:
                leases.check_again(lease_id, now_ns)
                continue
            leases.check_again(lease_id, now_ns + REVOKE_AGAIN_NS)
            if member.observer is not None:
                member.observer.expiring(member, lease_id)
            member.propose(Proposal(None, ("revoke", lease_id)), 0)

    # -- renewal

    def submit(self, request: Request, done: Done) -> None:
        """Answer ("keep_alive", lease) or ("time_to_live", lease), here or through the leader, within 7 s."""
        member = self.member
        self._number += 1
        self._waiting[self._number] = (request, done, member.clock.now_ns + member.settings.request_timeout_ns)
        self._try(self._number)

    def _try(self, number: int) -> None:
        found = self._waiting.get(number)
        if found is None:
            return
        request, _, deadline_ns = found
        member = self.member
        if member.clock.now_ns >= deadline_ns:
            self._end(number, None, RequestTimeout())
            return
        member.after_standing(RETRY_NS, self._try, number)
        lead = member.node.raft.lead
        if lead == member.member_id:
            self._serve(request, lambda answer: self._end(number, answer, None))
        elif lead != NONE and (host := member.members.host_of(lead)) is not None:
            member.send(host, ("forward", number, request))

    def _serve(self, request: Request, reply: Callable[[Any], object]) -> None:
        """Reply if this member is the leader. Otherwise stay silent, and the sender tries again."""

        def answer(error: Exception | None) -> None:
            if error is not None or not (self.is_primary and self.member.is_leader):
                return
            ttl = execute(self.member.state, self.member.clock.now_ns, request)
            if request[0] == "keep_alive" and ttl and self.member.observer is not None:
                self.member.observer.renewed(self.member, request[1], ttl)
            reply(ttl)

        if not (self.is_primary and self.member.is_leader):
            return
        if self.member.is_trusted:
            answer(None)
        else:
            self.member.confirm(answer)

    def _forwarded(self, source: str, number: int, request: Request) -> None:
        self._serve(request, lambda answer: self.member.send(source, ("forwarded", number, answer)))

    def _answered(self, source: str, number: int, answer: Any) -> None:
        self._end(number, answer, None)

    def _end(self, number: int, answer: Any, error: Exception | None) -> None:
        found = self._waiting.pop(number, None)
        if found is not None:
            found[1](answer, error)

    def _stopped(self, power_lost: bool) -> None:
        waiting, self._waiting = self._waiting, {}
        self.is_primary = False
        if not power_lost:
            for _, done, _ in waiting.values():
                done(None, ConnectionLost())
