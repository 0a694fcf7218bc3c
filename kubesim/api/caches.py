"""The rule for what the simulations of a process share: a cache of users' content is bounded, and ``clear_caches`` empties it.

Such a cache is an ``IdentityMemo``, a ``module_cache``, or a ``ContentCache`` or ``lru_cache`` at the top level of a module.
The unbounded ``functools.cache`` is for kubesim's own tables, such as the built-in kinds, which stay.
"""

import sys
from collections.abc import Iterator
from functools import _lru_cache_wrapper as LruCache
from typing import Any

from kubesim.api.content_cache import ContentCache
from kubesim.api.memo import clear_memos
from kubesim.api.schema import release_unused_definitions

# Its bounded table is no cache: it holds the ports on which open quorums listen.
MODULE_OF_PORTS = "kubesim.server.etcd.simulated.endpoints"


def clear_caches() -> None:
    """Empty every cache of your manifests, objects and traces that the simulations of this process share, to free its memory.

    No result depends on these caches, and open simulations go on unchanged. Each is bounded, so few programs need this.
    Do not call it while another thread simulates.
    """
    clear_memos()
    for value in _module_variables():
        if _is_bounded_cache(value):
            value.cache_clear()
    release_unused_definitions()


def _module_variables() -> Iterator[Any]:
    for name, module in list(sys.modules.items()):
        if name.startswith("kubesim.") and module is not None and module.__name__ != MODULE_OF_PORTS:
            yield from list(vars(module).values())


def _is_bounded_cache(value: Any) -> bool:
    if type(value) is LruCache:
        return value.cache_info().maxsize is not None
    return type(value) is ContentCache
