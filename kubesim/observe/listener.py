"""An audit hook for the writes of some resources. A plain hook would have every Event built."""

from collections.abc import Callable

from kubesim._core.observe.tally import WriteObserver
from kubesim.apiserver.requests import Request
from kubesim.types import Object


class WriteListener(WriteObserver):
    """Calls ``listener(time_ns, request, obj, revision)`` after each write of one of ``resources``."""

    def __init__(self, listener: Callable[[int, Request, Object, int], None], *resources: str) -> None:
        self.resources = frozenset(resources)
        self._listener = listener

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Pass a write on."""
        self._listener(time_ns, request, obj, revision)
