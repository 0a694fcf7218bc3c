"""Automatic compaction, as configured by ``--auto-compaction-mode``. The leader proposes a compaction, and all members apply it.

In mode ``periodic``, the retention is how long a revision is kept. The store is compacted once per *period*, which is the retention or one
hour, whichever is shorter. Its revision is sampled ten times per period. In mode ``revision``, the retention is how many revisions are
kept, and the store is compacted every five minutes.

Upstream: etcd ``server/etcdserver/api/v3compactor``.
"""

from collections import deque

from kubesim.etcd.api.calls import start
from kubesim.etcd.api.context import Call, Context
from kubesim.kernel.time import HOUR, MINUTE
from kubesim.server.etcd.flags import PERIODIC

CHECKS_PER_PERIOD = 10
REVISION_INTERVAL_NS = 5 * MINUTE


class Compactor:
    """Proposes compactions while its member is the leader.

    ``context`` gives access to the etcd member and its store. ``retention`` is in nanoseconds in mode ``periodic``, and otherwise in
    revisions. The checks run on background timers, which do not keep the simulation from counting as idle.
    """

    def __init__(self, context: Context, mode: str, retention: int) -> None:
        self._context = context
        self._mode = mode
        self._retention = retention
        self._samples: deque[tuple[int, int]] = deque()  # (time, revision)
        self._last_target = 0  # the revision of the last compaction that this member proposed
        interval_ns = max(min(retention, HOUR) // CHECKS_PER_PERIOD, 1) if mode == PERIODIC else REVISION_INTERVAL_NS
        self._interval_ns = interval_ns
        context.member.after_background(interval_ns, self._check)

    def _check(self) -> None:
        member = self._context.member
        member.after_background(self._interval_ns, self._check)
        revision = self._context.state.store.revision
        if self._mode == PERIODIC:
            target = self._periodic_target(member.clock.now_ns, revision)
        else:
            target = revision - self._retention
        if target > max(self._last_target, 0) and target > self._context.state.store.compact_revision and member.is_leader:
            self._last_target = target
            anonymous_call = Call()  # an internal request has no credentials
            proposal = self._context.propose(anonymous_call, "compaction", {"revision": target}, as_user=False)
            start(proposal, done=lambda response, error: None)  # run the coroutine, and ignore its outcome

    def _periodic_target(self, now_ns: int, revision: int) -> int:
        """Sample the revision. If a compaction is due, return the revision from one retention time ago, and otherwise 0."""
        samples = self._samples
        samples.append((now_ns, revision))
        period_ns = min(self._retention, HOUR)
        target = 0
        oldest_ns, oldest_revision = samples[0]
        if now_ns - oldest_ns >= self._retention:
            target = oldest_revision
            while samples and now_ns - samples[0][0] > self._retention - period_ns:
                samples.popleft()
        return target
