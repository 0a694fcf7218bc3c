"""Decode the API server's request bodies and encode its responses: content negotiation, JSON, YAML, protobuf and tables."""

from functools import partial

from kubesim._moved import forward

# For backward compatibility, the names of ``encoder`` can also be imported from this package.
__getattr__ = partial(forward, f"{__name__}.encoder")
