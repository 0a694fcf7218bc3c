"""Deliberate bugs in etcd watches: events that are missed, repeated, too early or too late.

kubesim's self-test patches each bug into the simulated etcd, to verify that its correctness checks detect it. Each function below takes the
original method and returns a faulty replacement. An entry of ``WATCH_BUGS`` has the bug's name, the real etcd issue or the rule that
inspired it, a description, the codes of the rules (docs/reference/rules.md) that should catch it, and the patches.
"""

from typing import Any

from kubesim._core.store.records import Change
from kubesim._core.store.revision_store import Compacted
from kubesim.etcd.client import EtcdClient, Watch
from kubesim.etcd.streams import Stream, Streams
from kubesim.etcd.watch import Watcher, WatchHub
from kubesim.selftest.etcd.bugs.switch import Bug, Patch

REPEATED_REVISIONS = 4


def _send_progress_early(original: Any) -> Any:
    """Send a progress notification (a "watched" reply without events) while earlier events are still unsent."""

    def send(self: Streams, stream: Stream) -> None:
        watcher = stream.watcher
        if watcher is not None and not watcher.is_over and watcher.is_behind:
            self._reply(stream, "watched", [], self.member.state.store.revision)
        original(self, stream)

    return send


def _repeat_after_snapshot(original: Any) -> Any:
    """Move every watch back by a few revisions when the member loads a snapshot."""

    def move(self: Streams) -> None:
        for stream in self._streams.values():
            stream.next_revision = max(stream.next_revision - REPEATED_REVISIONS, self.member.state.store.compact_revision, 1)
        original(self)

    return move


def _start_now(original: Any) -> Any:
    """Start a watch at the current revision although it asked for a future one."""

    def watch(self: WatchHub, *arguments: Any, **options: Any) -> Watcher:
        watcher = original(self, *arguments, **options)
        watcher.revision = min(watcher.revision, self.revision)
        return watcher

    return watch


def _skip_compacted(original: Any) -> Any:
    """Start a watch at the oldest remaining revision, instead of failing because its start revision was compacted."""

    def watch(self: WatchHub, key: bytes, range_end: bytes | None, start_revision: int, *arguments: Any, **options: Any) -> Watcher:
        oldest = self.store.compact_revision
        return original(self, key, range_end, max(start_revision, oldest) if start_revision else 0, *arguments, **options)

    return watch


def _drop_tombstone(original: Any) -> Any:
    """Omit a delete event whose revision is exactly the compacted revision."""

    def take_log(self: Watcher, hub: WatchHub, limit: int) -> list[Change]:
        oldest = hub.store.compact_revision
        return [change for change in original(self, hub, limit) if not (change.is_delete and change.revision == oldest)]

    return take_log


def _repeat_in_txn(original: Any) -> Any:
    """Deliver one event of a transaction twice."""

    def take(self: Watcher, limit: int = 0) -> list[Change]:
        changes = original(self, limit)
        # Repeat the first change that has the same revision as its predecessor.
        positions = [position for position in range(1, len(changes)) if changes[position].revision == changes[position - 1].revision]
        return [*changes[: positions[0] + 1], changes[positions[0]], *changes[positions[0] + 1 :]] if positions else changes

    return take


def _split_revision(original: Any) -> Any:
    """Send the events of one revision in two messages."""

    def reply(self: Streams, stream: Stream, kind: str, payload: Any, extra: Any) -> None:
        if kind == "watched" and len(payload) > 1 and payload[-1].revision == payload[-2].revision:
            original(self, stream, kind, payload[:-1], extra)
            payload = payload[-1:]
        original(self, stream, kind, payload, extra)

    return reply


def _reopen_from_now(original: Any) -> Any:
    """Resume a broken watch at the current revision, instead of where it had stopped."""

    def reopen(self: EtcdClient, watch: Watch, stream: int) -> None:
        if self._watches.get(stream) is watch:
            watch.next_revision = 0
        original(self, watch, stream)

    return reopen


def _hide_compact_revision(original: Any) -> Any:
    """End a compacted watch with an error that lacks the real compacted revision."""

    def end(self: Streams, stream: Stream, error: Exception) -> None:
        if isinstance(error, Compacted):
            error = Compacted(1, 0)
        original(self, stream, error)

    return end


WATCH_BUGS = (
    Bug(
        "progress-overtakes-events",
        "etcd-15220",
        "a progress notification overtakes earlier events",
        ("W5", "W2", "W7"),
        (Patch(Streams, "_send", _send_progress_early),),
    ),
    Bug(
        "snapshot-repeats-events",
        "etcd-15271",
        "a member that gets a snapshot sends old events again",
        ("W2",),
        (Patch(Streams, "_move_to_new_store", _repeat_after_snapshot),),
    ),
    Bug(
        "future-watch-starts-now",
        "etcd-20221, etcd-19487",
        "a watch from a future revision gets older events",
        ("W2", "W5"),
        (Patch(WatchHub, "watch", _start_now),),
    ),
    Bug(
        "slow-watch-skips",
        "etcd-17529",
        "a watch that has missed compacted events goes on behind them",
        ("W7", "W11"),
        (Patch(WatchHub, "watch", _skip_compacted),),
    ),
    Bug(
        "compaction-drops-a-delete",
        "etcd-18089, etcd-19179",
        "a delete at the compacted revision is lost",
        ("W7",),
        (Patch(Watcher, "_take_log", _drop_tombstone),),
    ),
    Bug(
        "events-twice",
        "etcd-17247",
        "an event of a transaction is delivered twice",
        ("W7", "W3"),
        (Patch(Watcher, "take", _repeat_in_txn),),
    ),
    Bug(
        "cuts-revisions",
        "rule W4",
        "the events of one revision come in two messages",
        ("W4", "W2", "W7"),
        (Patch(Streams, "_reply", _split_revision),),
    ),
    Bug(
        "resumes-from-now",
        "rule W6",
        "a watch resumed at another member misses events",
        ("W7", "W14", "W5"),
        (Patch(EtcdClient, "_reopen", _reopen_from_now),),
    ),
    Bug(
        "compaction-ends-nothing",
        "rule W11",
        "a watch ends without the compacted revision",
        ("W11",),
        (Patch(Streams, "_end", _hide_compact_revision),),
    ),
)
