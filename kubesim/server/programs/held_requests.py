"""Holds the HTTP requests of one program during an outage of a control plane that runs in one process.

That apiserver never really stops, since the test's own calls need it. So each client is stopped instead. Open watches go on: they can
only show the test's own writes, and a webhook may need them in its cache to admit the next one.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from kubesim.cluster.plane.assemble import LocalControlPlane
from kubesim.cluster.programs.supervisor import Supervisor
from kubesim.hosting.contract import Program
from kubesim.server.apiserver.responses import Receive

if TYPE_CHECKING:  # it imports time-machine, which a command does not need
    from kubesim.hosting.threads.runtime import Runtime

AWAITED_TURNS_MAX = 100  # each turn of a kopf operator serves one round of its event loop's requests


class HeldRequests:
    """The requests of ``program`` that wait for the end of an outage.

    Attributes:
        is_exempt: Returns whether holding would block others, as while a call of the test waits for a webhook. Requests are then served.
        released_ns: When the program's requests were last released.
    """

    def __init__(self, supervisor: Supervisor, program: Program) -> None:
        self.is_exempt: Callable[[], bool] = lambda: False
        self.released_ns = -1
        self._supervisor = supervisor
        self._program = program
        self._plane = supervisor.plane if isinstance(supervisor.plane, LocalControlPlane) else None
        self._waiting: list[asyncio.Future[bool]] = []  # oldest first; each result says whether to serve the request
        self._has_met_outage = False  # whether the current outage has held a request
        self._is_awaited = False  # within ``serve_until``

    def attach(self, runtime: "Runtime") -> None:
        """Tell the scheduler of the program's threads about its held requests."""
        runtime.is_held_up = lambda: self.is_held_up
        runtime.released_ns = lambda: self.released_ns
        runtime.serve_held_requests = self.serve_until

    @property
    def must_wait(self) -> bool:
        return self._plane is not None and self._plane.has_outage and not self._is_awaited and not self.is_exempt()

    @property
    def is_held_up(self) -> bool:
        """Whether the current outage has held a request of the program, even one that its client has given up since."""
        return bool(self._waiting) or (self._has_met_outage and self.must_wait)

    async def wait(self, receive: Receive) -> bool:
        """Hold a request whose body has been read. Return False if it is never to be served, because its client has given up or died."""
        loop = asyncio.get_running_loop()
        disconnected = loop.create_task(_wait_for_disconnect(receive))
        try:
            while self.must_wait:  # another outage may begin in the instant in which one ends
                may_serve = self._add(loop)
                await asyncio.wait((may_serve, disconnected), return_when=asyncio.FIRST_COMPLETED)
                if not may_serve.done():
                    self._waiting.remove(may_serve)
                if disconnected.done() or not may_serve.result():
                    return False
            return True
        finally:
            disconnected.cancel()

    def _add(self, loop: asyncio.AbstractEventLoop) -> asyncio.Future[bool]:
        assert self._plane is not None
        if not self._has_met_outage:
            self._has_met_outage = True
            self._plane.after_outage.append(self._on_outage_end)
        self._program.on_request_held()
        self._supervisor.faults.affected_count += 1
        self._waiting.append(loop.create_future())
        return self._waiting[-1]

    def _on_outage_end(self) -> None:
        self._has_met_outage = False
        self.release()
        # A client that has timed out is now in its back-off, for which convergence has to wait.
        self._supervisor.progress.note(self._supervisor.kernel.now_ns)
        self._program.on_outage_end()

    def release(self, may_serve: bool = True) -> bool:
        """End the wait of each request, and return whether there was any."""
        waiting = self._waiting
        self._waiting = []
        for each in waiting:
            each.set_result(may_serve)
        if waiting:
            self.released_ns = self._supervisor.kernel.now_ns
        return bool(waiting)

    def serve_until(self, is_done: Callable[[], bool]) -> None:
        """Serve the program despite an outage, with the clock paused, for a caller that cannot end the outage while it waits."""
        if not self.release():
            return
        self._is_awaited = True
        try:
            for _ in range(AWAITED_TURNS_MAX):
                self._program.turn()
                if is_done():
                    return
        finally:
            self._is_awaited = False

    def drop(self) -> None:
        """Forget the requests of a program that has ended."""
        self.release(may_serve=False)
        if self._plane is not None and self._has_met_outage:
            self._has_met_outage = False
            self._plane.after_outage.remove(self._on_outage_end)


async def _wait_for_disconnect(receive: Receive) -> None:
    while (await receive())["type"] not in ("http.disconnect", "websocket.disconnect"):
        pass
