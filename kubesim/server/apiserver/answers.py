"""HTTP responses, before they are written to a connection."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

TEXT = "text/plain; charset=utf-8"


class Answer(NamedTuple):
    """A complete response. ``headers`` excludes Content-Type and Content-Length."""

    status: int
    body: bytes
    content_type: str = "application/json"
    headers: Sequence[tuple[str, str]] = ()


class Broken:
    """A dropped connection instead of a response. ``abort`` is None if there is no connection to drop."""

    def __init__(self, abort: Callable[[], object] | None) -> None:
        self._abort = abort

    def abort(self) -> None:
        """Break the connection."""
        if self._abort is not None:
            self._abort()


def text(body: str, status: int = 200, headers: Sequence[tuple[str, str]] = ()) -> Answer:
    """A plain text response."""
    return Answer(status, body.encode(), TEXT, headers)
