"""Automatic compaction, as ``--auto-compaction-mode`` as_user for. The leader proposes it, and all members apply it.

``periodic`` keeps the revisions of the retention time, and checks ten times in that time or in an hour, whichever is shorter. ``revision``
keeps so many revisions, and checks every five minutes. Upstream: etcd ``server/etcdserver/api/v3compactor``.
"""

from collections import deque

from kubesim.etcd.api.calls import start
from kubesim.etcd.api.context import Call, Context
from kubesim.kernel.time import HOUR, MINUTE
from kubesim.server.etcd.flags import PERIODIC

CHECKS_PER_PERIOD = 10
REVISION_INTERVAL_NS = 5 * MINUTE


class Compactor:
    """Proposes compactions while its member is the leader."""

    def __init__(self, context: Context, mode: str, retention: int) -> None:
        self._context = context
        self._mode = mode
        self._retention = retention
        self._seen: deque[tuple[int, int]] = deque()  # (time, revision)
        self._compacted = 0
        interval_ns = max(min(retention, HOUR) // CHECKS_PER_PERIOD, 1) if mode == PERIODIC else REVISION_INTERVAL_NS
        self._interval_ns = interval_ns
        context.member.after_standing(interval_ns, self._check)

    def _check(self) -> None:
        member = self._context.member
        member.after_standing(self._interval_ns, self._check)
        revision = self._context.state.store.revision
        if self._mode == PERIODIC:
            target = self._periodic_target(member.clock.now_ns, revision)
        else:
            target = revision - self._retention
        if target > max(self._compacted, 0) and target > self._context.state.store.compact_revision and member.is_leader:
            self._compacted = target
            compacted = self._context.propose(Call(), "compaction", {"revision": target}, as_user=False)
            start(compacted, lambda answer, error: None)

    def _periodic_target(self, now_ns: int, revision: int) -> int:
        """Return the revision from one retention time ago, once per period, and 0 in between."""
        seen = self._seen
        seen.append((now_ns, revision))
        period_ns = min(self._retention, HOUR)
        target = 0
        if now_ns - seen[0][0] >= self._retention:
            target = seen[0][1]
            while seen and now_ns - seen[0][0] > self._retention - period_ns:
                seen.popleft()
        return target
