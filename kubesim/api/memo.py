"""Cache the result of a pure function by the identity of its argument. This module re-exports ``kubesim/_core/api/memo.pyx``.

API objects are read-only once sent, and all Pods of a template share one ``containers`` list, so one result serves them all. The cache
keeps a strong reference to each key, so its id cannot be reused. It is bounded and evicts in insertion order, so results never depend on
memory addresses. ``evict_if_full`` applies the same eviction to a cache that is an ordinary dict.

No result may depend on the size of a cache, so the tests also run with one entry in each (``tests/determinism/shrunk.py``).
"""

from kubesim._core.api.memo import IdentityMemo, SpecMemo, clear_memos, evict_if_full, eviction_suspended, module_cache

NAMES_CACHED = 16_384  # the bound of a cache by the names of resources, definitions or fields, to which each CRD adds
RELEASES_CACHED = 32  # the bound of a cache by the version of Kubernetes and its gates

__all__ = [
    "NAMES_CACHED",
    "RELEASES_CACHED",
    "IdentityMemo",
    "SpecMemo",
    "clear_memos",
    "evict_if_full",
    "eviction_suspended",
    "module_cache",
]
