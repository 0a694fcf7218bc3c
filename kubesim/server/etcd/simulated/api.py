"""etcd's gRPC and JSON API on a simulated member. Its calls are recorded in the quorum's history."""

import asyncio
from collections.abc import Callable
from typing import Any, cast

from kubesim.etcd.api.context import ApiSettings, Context
from kubesim.etcd.machine import Machine
from kubesim.etcd.requests import Request
from kubesim.etcd.service import Done, Service
from kubesim.kernel.wake import Wakeup
from kubesim.quorum.checks.history import History
from kubesim.server.etcd.front import Front

PASSWORD_COST = 4  # the lowest, since the kernel waits while a password is hashed


def _ignore(response: Any, error: Exception | None) -> None:
    """The callback of a recorded call, whose response takes another way."""


class RecordedContext(Context):
    """Records each write, and the revision of each linearizable read. ``client`` is the host whose bytes are being handled."""

    def __init__(self, machine: Machine, cluster_id: int, history: History | None) -> None:
        super().__init__(machine.member, machine.service, ApiSettings(password_cost=PASSWORD_COST), cluster_id)
        self.client = ""
        self.urls_by_client: dict[str, dict[str, str]] = {}
        self.history = history
        if history is not None:
            self.service = cast(Service, _RecordedService(machine.service, self, history))
        self._take_state()

    def caller_urls(self) -> dict[str, str]:
        """The ports of the caller's host, so that a client which discovers the members stays subject to that host's faults."""
        return self.urls_by_client.get(self.client, {})

    async def read_barrier(self) -> None:
        """Wait for the member to catch up, and record the revision that the read then sees."""
        if self.history is None:
            await super().read_barrier()
            return
        returned = self.history.record(self.client, ("barrier",), _ignore)
        try:
            await super().read_barrier()
        except Exception as error:
            returned(None, error)
            raise
        returned(self.state.store.revision, None)


class _RecordedService:
    """A member's service, as the API uses it."""

    def __init__(self, service: Service, context: RecordedContext, history: History) -> None:
        self._service = service
        self._context = context
        self._history = history

    def __getattr__(self, name: str) -> Any:
        return getattr(self._service, name)

    def submit(self, request: Request, done: Done) -> None:
        """Pass a request on. The history gets a copy of a write's response, since the API completes the original's header."""
        if request[0] != "api":
            self._service.submit(request, done)
            return
        returned = self._history.record(self._context.client, request, _ignore)

        def both(response: Any, error: Exception | None) -> None:
            returned(None if response is None else dict(response), error)
            done(response, error)

        self._service.submit(request, both)


class MemberApi:
    """The API of one member, and the ``Clock`` of its ``Front``.

    Attributes:
        on_stop: Called once when the member's process ends, to reset a connection.
    """

    def __init__(self, machine: Machine, loop: asyncio.AbstractEventLoop, cluster_id: int, history: History | None) -> None:
        self.member = machine.member
        self.context = RecordedContext(machine, cluster_id, history)
        self.on_stop: dict[Callable[[], object], None] = {}
        self.flush: list[Callable[[], object]] = []
        self.wake = machine.network.announce_fault  # an idle quorum catches up on the heartbeats that it has skipped
        self.soon = Wakeup(self.member.kernel, self._flush).set
        self.front = Front(loop, self.context, self)
        self.member.on_stop.append(self._stopped)

    def _flush(self) -> None:
        for function in self.flush:
            function()

    def _stopped(self, power_lost: bool) -> None:
        for function in list(self.on_stop):
            function()
        self.flush.clear()
        self.front = Front(self.front.loop, self.context, self)  # the timers of the old one have ended with the process
