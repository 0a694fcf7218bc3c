"""``ProgramLink``, the connection through the load balancer that carries the HTTP requests of one user's program.

The program's own client library decides what to repeat, so this link repeats no request. It has one watch, of ``REVISIONS``, which tells
how far the apiserver at the other end has got.
"""

from collections.abc import Callable
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.client.network_link import READ_VERBS, NetworkLink


class ProgramLink(NetworkLink):
    """A ``NetworkLink`` for ``send_once``. Its owner sets the two callbacks.

    Attributes:
        on_connection_lost: Called whenever a connection has ended or was refused.
        has_http_watch: Returns whether the program watches a resource in a namespace.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.on_connection_lost: Callable[[], object] = lambda: None
        self.has_http_watch: Callable[[str, str], bool] = lambda resource, namespace: False
        self._is_closing = False

    def watches(self, resource: str, namespace: str) -> bool:
        """Whether one of the program's watches covers a resource in this namespace."""
        return self.has_http_watch(resource, namespace)

    def close_when_sent(self) -> None:
        """Close the link after the requests that it has accepted. A write that a program has sent outlives the program."""
        self._is_closing = True
        if not self._requests:
            self.close()

    def _on_response(self, number: int, outcome: Any) -> None:
        super()._on_response(number, outcome)
        self._close_if_done()

    def _fail_request(self, number: int, error: ApiError) -> None:
        super()._fail_request(number, error)
        self._close_if_done()

    def _close_if_done(self) -> None:
        if self._is_closing and not self._requests and not self.is_closed:
            self.kernel.soon(self.close)  # the caller is still handling a message

    def _on_connection_lost(self, was_refused: bool) -> None:
        for number, pending in list(self._requests.items()):
            if pending.connection == self._connection and pending.request.verb in READ_VERBS:
                self._fail_request(number, ApiError(503, "ServiceUnavailable", "the connection to the apiserver was lost"))
        super()._on_connection_lost(was_refused)
        self.on_connection_lost()
