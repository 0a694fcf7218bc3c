"""The API server's routing table, and the discovery and OpenAPI documents that are built from it."""

from functools import partial

from kubesim._moved import forward

# For backward compatibility, the names of ``documents`` can also be imported from this package.
__getattr__ = partial(forward, f"{__name__}.documents")
