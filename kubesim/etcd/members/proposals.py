"""The proposals of one member that a client waits for. A *group* of them enters Raft in one step, and shares a timeout.

A proposal waits while there is no leader. Its callback is in ``member.on_apply`` until it is applied, is dropped or times out.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from kubesim._core.etcd.entries import proposed_entries
from kubesim.etcd.members.log_data import Proposal, ProposalNumber
from kubesim.etcd.members.member import Member
from kubesim.etcd.raft import NONE, ConfChange
from kubesim.etcd.requests import Done, Request
from kubesim.etcd.unavailable import ProposalDropped, RequestTimeout, TimeoutLeaderFailure

Group = list[ProposalNumber]


class Proposals:
    """Numbers, sends and times out a member's proposals."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._count = 0
        self._unsent: dict[ProposalNumber, Callable[[], None]] = {}  # what sends each group that waits for a leader, by its first number
        self._leader_since_ns = 0
        member.on_leader.append(self._leader_changed)

    def propose(self, requests: Sequence[Request], sizes_bytes: Sequence[int], callbacks: Sequence[Done]) -> None:
        """Propose a group of writes."""
        group = self._register(callbacks)
        self._send(group, self._member.propose_entries, proposed_entries(Proposal, group, requests, sizes_bytes))

    def propose_change(self, change: tuple[str, int], request: Request, done: Done) -> None:
        group = self._register([done])
        self._send(group, self._member.propose_change, ConfChange((change,), context=Proposal(group[0], request)))

    def drop(self) -> list[Done]:
        """Forget all proposals, and return their callbacks."""
        waiting, self._member.on_apply = self._member.on_apply, {}
        self._unsent = {}
        return list(waiting.values())

    def _register(self, callbacks: Sequence[Done]) -> Group:
        """Start a group's timeout, and return the numbers by which its log entries will be recognised."""
        member = self._member
        group = []
        for done in callbacks:
            self._count += 1
            number = (member.member_id, member.epoch, self._count)
            member.on_apply[number] = done
            group.append(number)
        timer = member.after_background(member.settings.request_timeout_ns, self._time_out, group, member.clock.now_ns)
        member.on_apply[group[-1]] = partial(self._complete_last, group, timer, callbacks[-1])
        return group

    def _complete_last(self, group: Group, timer: int, done: Done, response: Any, error: Exception | None) -> None:
        """A group is applied in order, so its last proposal ends it, unless a snapshot has skipped others."""
        if self._member.on_apply.keys().isdisjoint(group):
            self._member.cancel(timer)
        done(response, error)

    def _send(self, group: Group, propose: Callable[[Any], bool], data: Any) -> None:
        if self._member.node.raft.lead == NONE:
            self._unsent[group[0]] = partial(self._send, group, propose, data)
        elif not propose(data):
            self._fail(group, ProposalDropped)

    def _fail(self, group: Group, error: type[Exception]) -> None:
        for number in group:
            done = self._member.on_apply.pop(number, None)
            if done is not None:
                done(None, error())

    def _time_out(self, group: Group, start_ns: int) -> None:
        """As in etcd, the error blames the old leader if a new one appeared within two election timeouts of the start."""
        old_leader_lost_ns = self._leader_since_ns - 2 * self._member.settings.election_ns
        began_during_election = old_leader_lost_ns < start_ns < self._leader_since_ns
        self._unsent.pop(group[0], None)
        self._fail(group, TimeoutLeaderFailure if began_during_election else RequestTimeout)

    def _leader_changed(self) -> None:
        if self._member.node.raft.lead == NONE:
            return
        self._leader_since_ns = self._member.clock.now_ns
        if self._unsent:
            self._member.after(0, self._send_unsent)  # deferred, to avoid proposing from inside the current Raft step

    def _send_unsent(self) -> None:
        for first in list(self._unsent):
            if first in self._unsent:  # a callback may have stopped the member
                self._unsent.pop(first)()
