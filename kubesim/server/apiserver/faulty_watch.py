"""Apply the fault interceptor's decisions to a watch: drop events, delay them, or end the stream."""

from collections.abc import Callable

from kubesim.apiserver.requests import WatchEvent
from kubesim.apiserver.watch_cache import Watch
from kubesim.faults.api import COALESCE, CUT_WATCH, DELAY_EVENT, DROP_EVENT
from kubesim.faults.interceptor import WatchFaults, too_old
from kubesim.kernel.loop import Kernel


class Cut(Exception):
    """End the stream without an error event."""


class FaultyWatch:
    """Wraps a watch. Event order is kept, so a delayed event also delays all later ones."""

    def __init__(self, watch: Watch, faults: WatchFaults, kernel: Kernel, on_ready: Callable[[], object]) -> None:
        self._watch = watch
        self._faults = faults
        self._kernel = kernel
        self._on_ready = on_ready
        self._held: list[WatchEvent] = []
        self._end: Exception | None = None
        self.is_held = False

    def take(self) -> list[WatchEvent]:
        """The deliverable events. If a fault ends the watch, raises ApiError 410 or Cut after the earlier events are taken."""
        if self._end is not None:
            raise self._end
        events = self._watch.take()
        if self.is_held:
            self._held += events
            return []
        passed, events, self._held = self._held[:1], self._held + events, []  # the first event was already delayed: do not fault it again
        for position in range(len(passed), len(events)):
            event = events[position]
            fault = self._faults(event.obj["metadata"])
            if fault is None:
                passed.append(event)
            elif fault.kind in (DELAY_EVENT, COALESCE):
                self.is_held = True
                self._held = events[position:]
                self._kernel.after(fault.delay_ns, self._release, fault.kind == COALESCE)
                break
            elif fault.kind != DROP_EVENT:
                self._end = Cut() if fault.kind == CUT_WATCH else too_old()
                self._on_ready()
                break
        return passed

    def _release(self, is_expired: bool) -> None:
        self._end = too_old() if is_expired else None
        self.is_held = False
        self._on_ready()

    def cancel(self) -> None:
        """Stop the watch."""
        self._watch.cancel()
