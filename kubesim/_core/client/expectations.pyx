"""Expectations keep a controller from reconciling a key until its caches show its own last writes. With a stale cache it would repeat them.

Two upstream mechanisms are combined:

- Written revisions (KEP-5647): the cache of a resource must have reached the revision of the key's last write to it.
- Expected deletions: a deleted object must be absent from the cache, be terminating, or have another uid.

Expected deletions time out after five minutes, as upstream. Before v1.36, written revisions time out too, which
``revisions_never_expire`` controls.

Upstream: pkg/controller/controller_utils.go (ControllerExpectations, UIDTrackingControllerExpectations), KEP-5647.

Every reconcile and every write consults them. The reference implementation is in ``tests/controllers/reference_runner.py``.
"""

cimport cython

from kubesim._core.api.mappings cimport dict_get

cdef int64_t TIMEOUT_NS = 300_000_000_000
cdef Py_ssize_t SWEEP_SIZE_MIN = 64  # shrinks to 1

EXPECTATIONS_TIMEOUT_NS = TIMEOUT_NS


@cython.final
cdef class KeyExpectations:
    def __cinit__(self):
        self.revisions = {}
        self.deletions = {}


@cython.final
cdef class Expectations:
    """The expectations of one controller, by work queue key. ``informer_of`` returns the cache of a resource, or None if it is not watched.

    ``expect_revision`` and ``expect_deletion`` are O(1); ``waits_for`` is O(resources and deletions of the key).
    """

    def __init__(self, informer_of not None, bint revisions_never_expire=True):
        self.informer_of = informer_of
        self.caches = {}
        self.revisions_never_expire = revisions_never_expire
        self.expected = {}
        self.next_sweep_size = SWEEP_SIZE_MIN

    def __len__(self):
        return len(self.expected)

    cpdef expect_revision(self, key, resource, int64_t revision, int64_t now_ns):
        """Expect the cache of ``resource`` to reach ``revision``."""
        cdef Cache cache = self.cache_of(resource)
        if cache is None or cache.revision >= revision:
            return
        cdef dict revisions = self.touch_entry(key, now_ns).revisions
        if revision > revisions.get(cache, 0):
            revisions[cache] = revision

    cpdef expect_deletion(self, key, resource, object_key, uid, int64_t now_ns):
        """Expect the cache to show the object as absent, terminating, or replaced by one with another uid."""
        cdef Cache cache = self.cache_of(resource)
        if cache is not None:
            self.touch_entry(key, now_ns).deletions[cache, object_key] = uid

    cpdef waits_for(self, key, int64_t now_ns):
        """Return the resource whose cache must catch up before the key is reconciled, or None. Met expectations are dropped."""
        cdef KeyExpectations expected = self.expected.get(key)
        cdef Cache cache
        if expected is None:
            return None
        cdef bint is_recent = now_ns - expected.since_ns <= TIMEOUT_NS
        if is_recent or self.revisions_never_expire:
            for cache, revision in expected.revisions.items():
                if cache.revision < <int64_t> revision:
                    return cache.resource
        if is_recent:
            for (cache, object_key), uid in expected.deletions.items():
                if is_undeleted(cache.objects.get(object_key), uid):
                    return cache.resource
        del self.expected[key]
        return None

    def forget(self, key):
        """Drop the expectations of a key whose object was deleted."""
        self.expected.pop(key, None)

    cdef Cache cache_of(self, resource):
        cdef Cache cache = self.caches.get(resource)
        if cache is None:
            cache = self.informer_of(resource)
            if cache is not None:
                self.caches[resource] = cache
        return cache

    cdef KeyExpectations touch_entry(self, key, int64_t now_ns):
        """Return the expectations of a key, creating them if necessary, and restart their timeout."""
        cdef KeyExpectations expected = self.expected.get(key)
        if expected is None:
            if len(self.expected) >= self.next_sweep_size:
                # Drop fulfilled expectations, because a key may never be reconciled again. Amortised O(1) for each new key.
                for other in list(self.expected):
                    self.waits_for(other, now_ns)
                self.next_sweep_size = max(SWEEP_SIZE_MIN, 2 * len(self.expected))
            expected = self.expected[key] = KeyExpectations.__new__(KeyExpectations)
        expected.since_ns = now_ns
        return expected


cdef bint is_undeleted(obj, uid) except -1:
    return obj is not None and dict_get(obj["metadata"], "uid") == uid and not dict_get(obj["metadata"], "deletionTimestamp")
