"""Routes, API discovery and OpenAPI documents."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, f"{__name__}.documents")
