"""The writes that a fault puts before a client's request, on a control plane where each request takes time."""

from collections.abc import Callable, Sequence

from kubesim.apiserver.requests import Request
from kubesim.client.contract import Link
from kubesim.kernel.loop import PRIORITY_BACKGROUND, Kernel
from kubesim.kernel.time import SECOND

WAIT_NS_MAX = 5 * SECOND  # the fault's client retries through a whole outage, which the intercepted request has to meet itself


class InterposedWrites:
    """Sends those writes one after another, and holds the clients' requests meanwhile. ``link_of(user)`` returns a user's API client."""

    def __init__(self, kernel: Kernel, link_of: Callable[[str], Link]) -> None:
        self._kernel = kernel
        self._link_of = link_of
        self._awaited: set[object] = set()  # a token for each call of ``send`` that requests wait for
        self._waiters: list[Callable[[], object]] = []

    @property
    def is_done(self) -> bool:
        """Whether a client's request may go on."""
        return not self._awaited

    def send(self, requests: Sequence[Request]) -> None:
        """Send each request once the one before it has a response."""
        token = object()
        self._awaited.add(token)
        self._kernel.after(WAIT_NS_MAX, self._stop_waiting, token, priority=PRIORITY_BACKGROUND)
        self._send_next(requests, token)

    def when_done(self, function: Callable[[], object]) -> None:
        """Call ``function`` as soon as ``is_done`` is true, which may be now."""
        if self.is_done:
            function()
        else:
            self._waiters.append(function)

    def _send_next(self, requests: Sequence[Request], token: object) -> None:
        if requests:
            self._link_of(requests[0].user).send(requests[0], lambda outcome: self._send_next(requests[1:], token))
        else:
            self._stop_waiting(token)

    def _stop_waiting(self, token: object) -> None:
        self._awaited.discard(token)
        while self.is_done and self._waiters:
            self._waiters.pop(0)()
