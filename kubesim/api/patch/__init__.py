"""Patches: JSON patch (RFC 6902), merge patch (RFC 7386) and Kubernetes' strategic merge patch.

Each takes an object and a decoded patch, modifies neither, and returns a patched object that shares the unchanged parts. Errors are the
``ApiError`` that kube-apiserver v1.36 returns.
"""

from kubesim.api.patch.json_patch import PatchFailed, apply_json_patch, apply_operations
from kubesim.api.patch.merge import apply_merge_patch
from kubesim.api.patch.strategic import apply_strategic_patch

__all__ = ["PatchFailed", "apply_json_patch", "apply_merge_patch", "apply_operations", "apply_strategic_patch"]
