"""Request and response bodies: media types, JSON, YAML, protobuf and tables."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, f"{__name__}.encoder")
