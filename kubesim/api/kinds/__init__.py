"""The built-in Kubernetes kinds, one module each, with their defaults, validation and printer columns. ``KINDS`` is their registry."""

from kubesim.api.kinds.registry import KindRegistry, built_in_kinds

KINDS: KindRegistry = built_in_kinds()
__all__ = ["KINDS", "KindRegistry"]
