"""Convert watch events through a conversion webhook, in order and in batches.

Events that arrive during a webhook request form the next batch. A conversion failure ends the watch.

Upstream: storage/etcd3/watcher.go (an event that cannot be decoded ends the watch with an error event).
"""

from collections.abc import Callable, Sequence
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Suspended
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.discovery.custom_routes import Converted
from kubesim.types import Object

Event = tuple[str, Object]  # type, object as stored
Shown = tuple[str, Object, Object | None]  # plus the converted object, or None if it needs no conversion
WITHOUT = ("BOOKMARK", "ERROR")


class Converting:
    """The conversion queue of one watch. ``on_ready`` is called when an asynchronous response arrives."""

    def __init__(self, server: ApiServer, view: Converted, on_ready: Callable[[], object]) -> None:
        self._server = server
        self._view = view
        self._on_ready = on_ready
        self._waiting: list[Event] = []
        self._asked: list[Event] = []
        self._done: list[Shown] = []
        self._is_ending = False  # an error is queued, and no events may follow it

    @property
    def is_busy(self) -> bool:
        """Whether a conversion is in flight."""
        return bool(self._asked or self._done)

    def through(self, events: Sequence[Event]) -> list[Shown]:
        """Queue events for conversion, and return those that are already converted, in order."""
        if not self._is_ending:
            self._waiting += events
            self._is_ending = any(type_ == "ERROR" for type_, _ in events)
            self._ask()
        found, self._done = self._done, []
        return found

    def _ask(self) -> None:
        if self._asked or not self._waiting:
            return
        self._asked, self._waiting = self._waiting, []
        objects = [obj for type_, obj in self._asked if type_ not in WITHOUT]
        view = self._view
        outcome: Any = []
        try:
            if objects:
                outcome = self._server.go_on(view.resources.convert(view.definition, objects, view.kind.api_version), None)
        except Suspended as pause:
            pause.then(self._on_answer)
            return
        except ApiError as error:
            outcome = error
        self._arrive(outcome)

    def _on_answer(self, outcome: Any) -> None:
        self._arrive(outcome)
        self._ask()
        self._on_ready()

    def _arrive(self, outcome: Any) -> None:
        asked, self._asked = self._asked, []
        if isinstance(outcome, ApiError):
            self._done.append(("ERROR", outcome.status, None))
            self._is_ending, self._waiting = True, []
            return
        objects = iter(outcome)
        self._done += [(type_, obj, None if type_ in WITHOUT else next(objects)) for type_, obj in asked]
