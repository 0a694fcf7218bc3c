"""Serves etcd's gRPC and JSON API on a member of a simulated etcd cluster.

Calls are recorded in the cluster's ``History``, which is later checked for linearizability. A ``Machine`` is the simulated host of a
member.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from kubesim.etcd.api.context import ApiSettings, Call, Context, Opener
from kubesim.etcd.api.transport import Exchange, Sink
from kubesim.etcd.members.service import Done, Service
from kubesim.etcd.requests import Api, KeepAlive, Request
from kubesim.etcd.simulated.machine import Machine
from kubesim.etcd.wire.schema import Method
from kubesim.kernel.wake import Wakeup
from kubesim.quorum.checks.history import History
from kubesim.quorum.checks.operations import Barrier
from kubesim.quorum.environment import ADDRESS_SUFFIX
from kubesim.quorum.traffic import Action, Traffic
from kubesim.server.etcd.front import ClientListener
from kubesim.server.etcd.simulated.exchanges import TappedExchange

PASSWORD_COST = 4  # bcrypt's lowest cost, because the whole simulation waits while a password is hashed


def _ignore(response: Any, error: Exception | None) -> None:
    """Do nothing. ``History.record`` requires a callback, but the responses reach the client by another path."""


class RecordedContext(Context):
    """The API state of a member, extended to record each write and the revision of each linearizable read.

    ``client`` is the name of the simulated host whose request is being handled.
    """

    def __init__(self, machine: Machine, cluster_id: int, history: History | None, traffic: Traffic) -> None:
        super().__init__(machine.member, machine.service, ApiSettings(password_cost=PASSWORD_COST), cluster_id)
        self.client = ""
        self.urls_by_client: dict[str, dict[str, str]] = {}  # client host -> the result of ``caller_urls`` for that host
        self.history = history
        self._traffic = traffic
        if history is not None:
            self.service = cast(Service, _RecordedService(machine.service, self, history))
        self._configure_new_state()  # inherited: applies the API settings to the member's store, and sets up its watches

    def tap(self, method: Method, opener: Opener) -> Opener:
        """Let faults hit the calls, and record their watches."""
        return partial(self._open_tapped, method, opener)

    def _open_tapped(self, method: Method, opener: Opener, call: Call, sink: Sink) -> Exchange:
        client = self.client

        def as_client(action: Action) -> None:
            caller, self.client = self.client, client
            action()
            self.client = caller

        return TappedExchange(self._traffic, self.history, self.member, client, as_client, call, method, sink, partial(opener, call))

    def listed_name(self, name: str) -> str:
        """Return the name that the quorum's methods take. A simulated member publishes its address."""
        return name.removesuffix(ADDRESS_SUFFIX)

    def caller_urls(self) -> dict[str, str]:
        """Map each member's published URL to the URL that the calling host uses for that member.

        A client that discovers the members thus keeps using its host's ports, and stays subject to that host's faults.
        """
        return self.urls_by_client.get(self.client, {})

    async def read_barrier(self) -> None:
        """Wait for the member to catch up, and record the revision that the read then sees."""
        if self.history is None:
            await super().read_barrier()
            return
        record_response = self.history.record(self.client, Barrier(), _ignore)
        try:
            await super().read_barrier()
        except Exception as error:
            record_response(None, error)
            raise
        record_response(self.state.store.revision, None)


class _RecordedService:
    """A proxy for a member's ``Service`` that records API writes and renewals in the history."""

    def __init__(self, service: Service, context: RecordedContext, history: History) -> None:
        self._service = service
        self._context = context
        self._history = history

    def __getattr__(self, name: str) -> Any:
        return getattr(self._service, name)

    def submit(self, request: Request, done: Done) -> None:
        """Submit a request."""
        self._service.submit(request, self._recorded(request, done) if isinstance(request, KeepAlive) else done)

    def submit_writes(self, requests: list[Api], callbacks: list[Done]) -> None:
        self._service.submit_writes(requests, list(map(self._recorded, requests, callbacks)))

    def _recorded(self, request: Request, done: Done) -> Done:
        """The history gets a copy of the response, because the API later fills in the original's header."""
        record_response = self._history.record(self._context.client, request, _ignore)

        def record_and_respond(response: Any, error: Exception | None) -> None:
            record_response(dict(response) if isinstance(response, dict) else response, error)
            done(response, error)

        return record_and_respond


class MemberApi:
    """The API of one member. It owns the ``ClientListener``, which handles the member's client connections.

    ``flush``, ``wake`` and ``soon`` implement the ``TimerDriver`` protocol that the ``ClientListener`` requires.

    Attributes:
        flush: Callbacks to run after each batch of input.
        wake: Brings the member's time up to date before it gets input.
        soon: Schedules the ``flush`` callbacks.
        front: The ``ClientListener``.
        on_stop: An ordered set of callbacks that reset the open connections when the member stops.
    """

    def __init__(
        self, machine: Machine, loop: asyncio.AbstractEventLoop, cluster_id: int, history: History | None, traffic: Traffic
    ) -> None:
        self.member = machine.member
        self.context = RecordedContext(machine, cluster_id, history, traffic)
        self.on_stop: dict[Callable[[], object], None] = {}
        self.flush: list[Callable[[], object]] = []
        # An idle cluster suspends its heartbeats. They must resume before input, just as before a fault, so the same method serves both.
        self.wake = machine.network.announce_fault
        self.soon = Wakeup(self.member.kernel, self._flush).set
        self.front = ClientListener(loop, self.context, self)
        self.member.on_stop.append(self._on_member_stop)

    def _flush(self) -> None:
        for function in self.flush:
            function()

    def _on_member_stop(self, power_lost: bool) -> None:
        for function in list(self.on_stop):
            function()
        self.flush.clear()
        self.front = ClientListener(self.front.loop, self.context, self)  # the old one lost its timers when the member stopped
