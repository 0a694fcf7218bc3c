"""Convert the events of a custom resource's watch to the requested version, through the CRD's conversion webhook.

Events keep their order, and one webhook request is in flight at a time. The events that arrive meanwhile form the next batch. A conversion
failure ends the watch.

Upstream: storage/etcd3/watcher.go (an event that cannot be decoded ends the watch with an error event).
"""

from collections.abc import Callable, Sequence
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Suspended
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.discovery.custom_routes import WebhookView
from kubesim.types import Object

Event = tuple[str, Object]  # (event type, stored object)
ConvertedEvent = tuple[str, Object, Object | None]  # the same, and the converted object or None if it needs no conversion
UNCONVERTED_TYPES = ("BOOKMARK", "ERROR")


class ConversionQueue:
    """Converts the events of one watch in batches.

    ``view`` describes the resource at the version that the client watches. ``on_ready`` is called when the webhook has responded
    asynchronously; the caller should then call ``process`` again to collect the converted events.
    """

    def __init__(self, server: ApiServer, view: WebhookView, on_ready: Callable[[], object]) -> None:
        self._server = server
        self._view = view
        self._on_ready = on_ready
        self._waiting: list[Event] = []
        self._in_flight: list[Event] = []
        self._converted: list[ConvertedEvent] = []
        self._is_ending = False  # an error is queued, and no events may follow it

    @property
    def is_busy(self) -> bool:
        """Whether some events are being converted, or are converted but not yet returned by ``process``."""
        return bool(self._in_flight or self._converted)

    def process(self, events: Sequence[Event]) -> list[ConvertedEvent]:
        """Queue events for conversion, and return those that are already converted, in order."""
        if not self._is_ending:
            self._waiting += events
            self._is_ending = any(type_ == "ERROR" for type_, _ in events)
            self._send_batch()
        ready, self._converted = self._converted, []
        return ready

    def _send_batch(self) -> None:
        if self._in_flight or not self._waiting:
            return
        self._in_flight, self._waiting = self._waiting, []
        objects = [obj for type_, obj in self._in_flight if type_ not in UNCONVERTED_TYPES]
        view = self._view
        outcome: Any = []
        try:
            if objects:
                # The conversion is a generator that the apiserver runs. ``reply=None`` starts it.
                conversion = view.resources.convert(view.definition, objects, view.kind.api_version)
                outcome = self._server.run_handler(conversion, reply=None)
        except Suspended as suspension:  # the webhook will respond later
            suspension.then(self._on_response)
            return
        except ApiError as error:
            outcome = error
        self._finish_batch(outcome)

    def _on_response(self, outcome: Any) -> None:
        self._finish_batch(outcome)
        self._send_batch()
        self._on_ready()

    def _finish_batch(self, outcome: Any) -> None:
        """Record the outcome of the batch in flight, which is the list of converted objects or an ApiError."""
        batch, self._in_flight = self._in_flight, []
        if isinstance(outcome, ApiError):
            self._converted.append(("ERROR", outcome.status, None))
            self._is_ending = True
            self._waiting = []
            return
        objects = iter(outcome)
        self._converted += [(type_, obj, None if type_ in UNCONVERTED_TYPES else next(objects)) for type_, obj in batch]
