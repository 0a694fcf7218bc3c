"""Forwards requests that only another member can serve.

Upstream: etcd ``server/etcdserver/server.go`` (PromoteMember), which retries at the leader's peer URL until the request times out.
"""

from contextlib import suppress
from typing import Any

from kubesim.etcd.api.calls import Answer
from kubesim.etcd.errors import EtcdError, status_of
from kubesim.etcd.member import Member
from kubesim.etcd.raft import NONE
from kubesim.etcd.service import Service
from kubesim.etcd.unavailable import NotLeader, RequestTimeout

RETRIES_PER_ELECTION = 10  # while there is no leader, retry so many times per election timeout


class ForwardedError(EtcdError):
    """An error that another member has returned."""

    def __init__(self, code: int, message: str) -> None:
        self.code = code
        self.message = message
        super().__init__()


class Forward:
    """Sends requests to the leader or to another member, and serves those that arrive from others."""

    def __init__(self, member: Member, service: Service) -> None:
        self._member = member
        self._service = service
        self._number = 0
        self._waiting: dict[int, Answer] = {}
        member.on_message["ask"] = self._on_request
        member.on_message["told"] = self._on_response

    async def ask(self, request: tuple[Any, ...]) -> Any:
        """Return the leader's response. Raises its error, or RequestTimeout after 7 s."""
        member = self._member
        deadline_ns = member.clock.now_ns + member.settings.request_timeout_ns
        while member.clock.now_ns < deadline_ns:
            try:
                return await self._ask_once(request, deadline_ns)
            except NotLeader:
                answer = Answer()
                member.after(member.settings.election_ns // RETRIES_PER_ELECTION, answer.give)
                await answer
        raise RequestTimeout

    async def _ask_once(self, request: tuple[Any, ...], deadline_ns: int) -> Any:
        member = self._member
        if member.is_leader:
            answer = Answer()
            self._service.submit(request, answer.give)
            return await answer
        host = member.members.host_of(member.node.raft.lead) if member.node.raft.lead != NONE else None
        if host is None:
            raise NotLeader
        return await self._ask_host(host, request, deadline_ns)

    async def catch_up(self, member_id: int) -> None:
        """Wait until a member has applied all that is committed now, for at most an election timeout."""
        member = self._member
        host = member.members.host_of(member_id)
        if host is not None:
            with suppress(EtcdError):
                await self._ask_host(host, ("catch_up",), member.clock.now_ns + member.settings.election_ns)

    async def _ask_host(self, host: str, request: tuple[Any, ...], deadline_ns: int) -> Any:
        member = self._member
        answer = Answer()
        self._number += 1
        number = self._number
        self._waiting[number] = answer
        timer = member.after(deadline_ns - member.clock.now_ns, lambda: answer.give(None, RequestTimeout()))
        member.send(host, ("ask", number, request))
        try:
            return await answer
        finally:
            member.cancel(timer)
            self._waiting.pop(number, None)

    def _on_request(self, source: str, number: int, request: tuple[Any, ...]) -> None:
        def done(answer: Any, error: Exception | None) -> None:
            self._member.send(source, ("told", number, None if error is None else status_of(error), answer))

        if request[0] == "member_promote":
            self._service.submit(request, done)
        elif request[0] == "catch_up":
            self._member.reads.add(lambda error: done(None, error))

    def _on_response(self, source: str, number: int, error: tuple[int, str] | None, value: Any = None) -> None:
        answer = self._waiting.get(number)
        if answer is None:
            return
        if error is None:
            answer.give(value)
        elif error[1] == NotLeader.message:
            answer.give(None, NotLeader())
        else:
            answer.give(None, ForwardedError(*error))
