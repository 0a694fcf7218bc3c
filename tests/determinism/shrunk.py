"""Importing this module, before kubesim, gives every cache of the process one entry.

``python -m tests.determinism.shrunk ARGUMENTS...`` runs pytest in such a process. A cache is shrunk in one of two ways:

- It is built with a helper of ``kubesim/api/memo.py``, with ``ContentCache``, or with a bounded ``lru_cache``.
- The comment of its size ends in "shrinks to N". For a compiled source, that takes the checked build.

``tests/tidy/test_cache_sizes.py`` fails for a cache that does neither.
"""

import functools
import re
import sys
from importlib.machinery import SourceFileLoader

if "kubesim" in sys.modules:
    raise ImportError("kubesim was imported before its caches could be shrunk")

SHRINKING_SIZE = re.compile(r"= [\d_]+ +#.* shrinks to (\d+)$", re.MULTILINE)  # as in setup.py
MODULE_OF_PORTS = "kubesim.server.etcd.simulated.endpoints"  # its ``lru_cache`` holds the ports of open quorums, and is no cache


def shrink_marked_sizes():
    """Rewrite the sources as they are imported. A later ``setattr`` would miss decorators, default arguments and imported names."""
    get_code = SourceFileLoader.get_code

    def get_shrunk_code(loader, name):
        if name.startswith("kubesim."):
            source, count = SHRINKING_SIZE.subn(r"= \1", loader.get_source(name))
            if count:
                return loader.source_to_code(source, loader.path)  # no bytecode file is written, which other processes would read
        return get_code(loader, name)

    SourceFileLoader.get_code = get_shrunk_code


def shrink_lru_caches():
    lru_cache = functools.lru_cache

    def shrunk_lru_cache(maxsize=128, typed=False):
        caller = sys._getframe(1).f_globals.get("__name__", "")
        if maxsize is None or not caller.startswith("kubesim.") or caller == MODULE_OF_PORTS:
            return lru_cache(maxsize, typed)
        decorator = lru_cache(1, typed)
        return decorator(maxsize) if callable(maxsize) else decorator  # a bare ``@lru_cache`` passes the function

    functools.lru_cache = shrunk_lru_cache


def shrink_helpers():
    """Replace the helpers in their compiled module, from which ``api/memo.py`` and the other compiled modules import them."""
    from kubesim._core.api import memo

    evict_if_full = memo.evict_if_full
    memo.evict_if_full = lambda entries, size_max: evict_if_full(entries, 1)

    from kubesim.api import content_cache
    from kubesim.api import memo as exported

    # The compiled module keeps its classes, since other compiled modules check their layout.
    class IdentityMemo(memo.IdentityMemo):
        def __init__(self, function, size_max=1):
            super().__init__(function, 1)

    exported.IdentityMemo = IdentityMemo
    exported.SpecMemo = lambda function, size_max: memo.SpecMemo(function, 1)
    content_cache.ContentCache._keep_at_most = lambda cache, bytes_left: cache.cache_clear()  # it is called before each insert


shrink_marked_sizes()
shrink_lru_caches()
shrink_helpers()

if __name__ == "__main__":
    import pytest

    # To rewrite assertions, pytest would load kubesim's modules itself, with their usual sizes.
    sys.exit(pytest.main(["--assert=plain", *sys.argv[1:]]))
