"""Records what a simulated member sends on a real client's Watch stream, so that ``Quorum.check`` can verify it."""

from collections import deque

from kubesim._core.store.revision_store import Compacted
from kubesim.etcd.api.watch_stream import NO_WATCH_ID
from kubesim.etcd.wire.codec import Fields
from kubesim.quorum.checks.history import History
from kubesim.quorum.checks.watches import WatchRecord


class WatchRecorder:
    """Follows the messages of one stream, and adds a record for each of its watches to ``history``."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._unconfirmed: deque[Fields] = deque()  # the requests to create a watch, which are answered in order
        self._records: dict[int, WatchRecord] = {}  # by watch ID
        self._fragments: list[Fields] = []  # the events of a response that is not complete yet

    def request(self, message: Fields) -> None:
        """Note a message of the client."""
        if "create_request" in message:
            self._unconfirmed.append(message["create_request"])

    def response(self, message: Fields) -> None:
        """Note a message of the member."""
        watch_id = message["watch_id"]
        if message.get("created"):
            request = self._unconfirmed.popleft()
            if not message.get("canceled"):
                self._create(watch_id, request, message["header"]["revision"])
        elif message.get("canceled"):
            record = self._records.pop(watch_id, None)
            if record is not None and message.get("compact_revision"):
                record.ended(Compacted(record.revision + 1, message["compact_revision"]))
        elif message.get("events"):
            self._fragments += message["events"]
            if not message.get("fragment"):
                self._record_events(self._records[watch_id])
        else:  # a progress notification, which promises that every event up to its revision was sent
            for record in self._records.values() if watch_id == NO_WATCH_ID else [self._records[watch_id]]:
                record.received((), message["header"]["revision"])

    def _create(self, watch_id: int, request: Fields, revision: int) -> None:
        key, range_end = request.get("key") or b"\0", request.get("range_end") or None
        record = WatchRecord(key, range_end, request.get("start_revision") or revision + 1, request.get("filters", ()))
        self._records[watch_id] = record
        self._history.watches.append(record)

    def _record_events(self, record: WatchRecord) -> None:
        """While a watch catches up, the header has the store's revision. So the batch is complete only up to its last event."""
        events, self._fragments = self._fragments, []
        changes = [event["kv"] for event in events]
        record.received(changes, changes[-1].revision, [event.get("prev_kv") for event in events])
