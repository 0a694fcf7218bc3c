"""A cache of decoded request bodies that differ only in the object's name, so that ten thousand Pods of one template are checked once.

The key is the text of the body with the single occurrence of its name replaced. Bodies with the same key differ only in that string, so
they decode alike. The HTTP server caches only bodies that decode without errors or warnings. A cache hit shares its nested dicts with the
first object, so later caches that are keyed by identity (``api/memo.py``) hit too.
"""

import orjson

from kubesim.types import Object

ENTRIES_MAX = 512
BODY_BYTES_MAX = 32 << 10
NAME_PLACEHOLDER = b'"\0"'  # replaces the name; valid JSON cannot contain it


class DecodeCache:
    """Maps (schema, text without the name) to the decoded object. When it is full, the oldest entry is evicted."""

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        self._entries: dict[tuple[str, bytes], Object] = {}

    def find(self, schema: str, raw: bytes) -> tuple[Object | None, tuple[str, bytes] | None]:
        """Return the cached object or None, and the key for ``remember``, which is None if the body cannot be cached. O(body size)."""
        if len(raw) > BODY_BYTES_MAX:
            return None, None
        try:
            name = orjson.loads(raw)["metadata"].get("name")
        except (ValueError, TypeError, KeyError, AttributeError):
            return None, None
        if not name:
            key = (schema, raw)
            return self._entries.get(key), key
        if not isinstance(name, str):
            return None, None
        quoted = b'"%s"' % name.encode()
        if raw.count(quoted) != 1:
            return None, None
        key = (schema, raw.replace(quoted, NAME_PLACEHOLDER))
        cached = self._entries.get(key)
        if cached is not None:
            cached = {**cached, "metadata": {**cached["metadata"], "name": name}}
        return cached, key

    def remember(self, key: tuple[str, bytes], obj: Object) -> None:
        """Cache a decoded object."""
        entries = self._entries
        if len(entries) >= ENTRIES_MAX:
            del entries[next(iter(entries))]
        entries[key] = obj
