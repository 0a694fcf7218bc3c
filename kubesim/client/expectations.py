"""Expectations keep a controller from reconciling a key until its caches show its own last writes. With a stale cache it would repeat them.

Two upstream mechanisms are combined:

- Written revisions (KEP-5647): the cache of a resource must have reached the revision of the key's last write to it.
- Expected deletions: a deleted object must be absent from the cache, be terminating, or have another uid.

Expected deletions time out after five minutes, as upstream. Before v1.36, written revisions time out too, which
``revisions_never_expire`` controls.

Upstream: pkg/controller/controller_utils.go (ControllerExpectations, UIDTrackingControllerExpectations), KEP-5647.
"""

from collections.abc import Callable

from kubesim.client.informer import Informer
from kubesim.kernel.time import MINUTE

EXPECTATIONS_TIMEOUT_NS = 5 * MINUTE
SWEEP_SIZE_MIN = 64  # ``_sweep`` first runs when this many keys have expectations


class _KeyExpectations:
    """The unmet expectations of one key."""

    __slots__ = ("deletions", "revisions", "since_ns")

    def __init__(self) -> None:
        self.revisions: dict[str, int] = {}  # resource -> the cache must show at least this revision
        self.deletions: dict[tuple[str, str], str] = {}  # (resource, object key) -> the uid that must be terminating or absent
        self.since_ns = 0  # when an expectation was last added; the timeout counts from then


class Expectations:
    """The expectations of one controller, by work queue key. ``informer_of`` returns the cache of a resource, or None if it is not watched.

    ``expect_revision`` and ``expect_deletion`` are O(1); ``waits_for`` is O(resources and deletions of the key).
    """

    __slots__ = ("_expected", "_informer_of", "_next_sweep_size", "_revisions_never_expire")

    def __init__(self, informer_of: Callable[[str], Informer | None], revisions_never_expire: bool = True) -> None:
        self._informer_of = informer_of
        self._revisions_never_expire = revisions_never_expire
        self._expected: dict[str, _KeyExpectations] = {}
        self._next_sweep_size = SWEEP_SIZE_MIN

    def __len__(self) -> int:
        return len(self._expected)

    def expect_revision(self, key: str, resource: str, revision: int, now_ns: int) -> None:
        """Expect the cache of ``resource`` to reach ``revision``."""
        informer = self._informer_of(resource)
        if informer is None or informer.revision >= revision:
            return
        expected = self._touch_entry(key, now_ns)
        if revision > expected.revisions.get(resource, 0):
            expected.revisions[resource] = revision

    def expect_deletion(self, key: str, resource: str, object_key: str, uid: str, now_ns: int) -> None:
        """Expect the cache to show the object as absent, terminating, or replaced by one with another uid."""
        if self._informer_of(resource) is not None:
            self._touch_entry(key, now_ns).deletions[resource, object_key] = uid

    def waits_for(self, key: str, now_ns: int) -> str | None:
        """Return the resource whose cache must catch up before the key is reconciled, or None. Met expectations are dropped."""
        expected = self._expected.get(key)
        if expected is None:
            return None
        is_recent = now_ns - expected.since_ns <= EXPECTATIONS_TIMEOUT_NS
        if is_recent or self._revisions_never_expire:
            for resource, revision in expected.revisions.items():
                if self._revision_of(resource) < revision:
                    return resource
        if is_recent:
            for (resource, object_key), uid in expected.deletions.items():
                if self._cache_shows_undeleted(resource, object_key, uid):
                    return resource
        del self._expected[key]
        return None

    def forget(self, key: str) -> None:
        """Drop the expectations of a key whose object was deleted."""
        self._expected.pop(key, None)

    def _touch_entry(self, key: str, now_ns: int) -> _KeyExpectations:
        """Return the expectations of a key, creating them if necessary, and restart their timeout."""
        expected = self._expected.get(key)
        if expected is None:
            if len(self._expected) >= self._next_sweep_size:
                self._sweep(now_ns)
            expected = self._expected[key] = _KeyExpectations()
        expected.since_ns = now_ns
        return expected

    def _sweep(self, now_ns: int) -> None:
        """Drop fulfilled expectations, because a key may never be reconciled again. Amortised O(1) for each new key."""
        for key in list(self._expected):
            self.waits_for(key, now_ns)
        self._next_sweep_size = max(SWEEP_SIZE_MIN, 2 * len(self._expected))

    def _revision_of(self, resource: str) -> int:
        informer = self._informer_of(resource)
        return informer.revision if informer is not None else 0

    def _cache_shows_undeleted(self, resource: str, object_key: str, uid: str) -> bool:
        informer = self._informer_of(resource)
        obj = informer.objects.get(object_key) if informer is not None else None
        return obj is not None and obj["metadata"].get("uid") == uid and not obj["metadata"].get("deletionTimestamp")
