"""Remember the result of a pure function by the identity of its argument.

Objects of the API are read-only once sent, and ten thousand Pods of one template share one ``containers`` list; what was computed
for it once holds for all of them. The memo keeps a strong reference to every key object, so an identity cannot be reused
while it is remembered. It is bounded: the oldest entries go first, whatever their addresses, so results never depend on addresses.
``make_room`` does the same for other memos. Compiled: ``kubesim/_core/memo.pyx``.
"""

from kubesim._core.support.memo import IdentityMemo, clear_memos, make_room, module_cache, retained

__all__ = ["IdentityMemo", "clear_memos", "make_room", "module_cache", "retained"]
