"""Encode objects as JSON, YAML or protobuf, including the fields that Go always serializes.

Stored objects are immutable, so their JSON is cached by UID until the next write. The cached JSON lacks apiVersion and kind, as in a list
item; they are prepended for a single object.
"""

from collections.abc import Iterable
from typing import Any

import orjson

from kubesim.api.always import complete
from kubesim.api.kinds.contract import Kind
from kubesim.apiserver.decoding import CUSTOM
from kubesim.apiserver.requests import Request
from kubesim.server.apiserver.encoding import protobuf, yaml_text
from kubesim.server.apiserver.encoding.media import JSON, YAML
from kubesim.server.apiserver.encoding.schemas import SCHEMAS
from kubesim.types import Object

REMEMBERED_MAX = 200_000
OPTIONS = orjson.OPT_NON_STR_KEYS
SORTED = OPTIONS | orjson.OPT_SORT_KEYS  # Go holds custom resources as maps, whose keys it sorts


class Encoder:
    """Encodes objects of the kinds of a registry."""

    def __init__(self, kinds: Any) -> None:
        self._kinds = kinds  # (apiVersion, kind) -> Resource
        self._remembered: dict[str, tuple[Object, bytes]] = {}
        self._gone: tuple[Object, bytes] = {}, b""  # the last deleted object, which many watches may send

    def schema_of(self, obj: Object) -> str:
        """The definition of an object's type, or ""."""
        key = (obj.get("apiVersion", ""), obj.get("kind", ""))
        resource = self._kinds.get(key)
        return resource.kind.schema if resource is not None else SCHEMAS.get(key, "")

    def completed(self, obj: Object) -> Object:
        """The object with all always-serialized fields."""
        schema = self.schema_of(obj)
        return complete(obj, schema) if schema else obj

    def item(self, obj: Object, schema: str) -> bytes:
        """The cached JSON of a stored object as a list item, without apiVersion and kind."""
        metadata = obj["metadata"]
        uid = metadata.get("uid", "")
        known = self._remembered.get(uid)
        if known is not None and known[0] is obj:
            return known[1]
        text = self._text(obj, schema)
        if uid and metadata.get("resourceVersion"):
            if len(self._remembered) >= REMEMBERED_MAX:
                self._remembered.clear()
            self._remembered[uid] = (obj, text)
        return text

    def _text(self, obj: Object, schema: str) -> bytes:
        full = complete(obj, schema) if schema else obj
        if schema.startswith(CUSTOM):  # it keeps its type, in lists too
            return orjson.dumps(full, option=SORTED)
        return orjson.dumps({key: value for key, value in full.items() if key not in ("kind", "apiVersion")}, option=OPTIONS)

    def forget(self, now_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Invalidate an object's cached JSON. Called for every write."""
        self._remembered.pop(obj["metadata"].get("uid", ""), None)

    def stored(self, obj: Object, kind: Kind) -> bytes:
        """The JSON of a stored object."""
        return self._typed(self.item(obj, kind.schema), kind)

    def gone(self, obj: Object, kind: Kind) -> bytes:
        """The JSON of a deleted object's last state."""
        if self._gone[0] is not obj:
            self._gone = obj, self._typed(self._text(obj, kind.schema), kind)
        return self._gone[1]

    def _typed(self, text: bytes, kind: Kind) -> bytes:
        if kind.is_custom:
            return text
        head = b'{"kind":"%s","apiVersion":"%s"' % (kind.kind.encode(), kind.api_version.encode())
        return head + (b"," if len(text) > 2 else b"") + text[1:]

    def listed(self, answer: Object, kind: Kind) -> bytes:
        """The JSON of a list of stored objects."""
        schema, item = kind.schema, self.item
        parts = b",".join([item(obj, schema) for obj in answer["items"]])
        metadata = {"continue": "", **answer["metadata"]} if kind.is_custom else answer["metadata"]
        head = {"kind": answer["kind"], "apiVersion": answer["apiVersion"], "metadata": metadata}
        return orjson.dumps(head)[:-1] + b',"items":[' + parts + b"]}"

    def any(self, obj: Object, media: str) -> bytes:
        """Any object in any encoding; lists are completed item by item."""
        kind = obj.get("kind", "")
        if kind.endswith("List") and isinstance(obj.get("items"), list) and not kind.startswith(("Partial", "API")):
            obj = {**obj, "items": list(self._items(obj))}
        else:
            obj = self.completed(obj)
        if media == JSON:
            return self.json(obj)
        if media == YAML:
            return yaml_text.dump(obj)
        return protobuf.encode(obj)

    def json(self, obj: Object) -> bytes:
        """The JSON of a completed object or list. A custom resource, in any version, gets its keys sorted here."""
        name = obj.get("apiVersion", "").rpartition("/")[0], obj.get("kind", "").removesuffix("List")
        is_custom = "." in name[0] and any(
            each.kind.is_custom and (each.kind.group, each.kind.kind) == name for each in self._kinds.values()
        )
        return orjson.dumps(obj, option=SORTED if is_custom else OPTIONS)

    def _items(self, answer: Object) -> Iterable[Object]:
        kind, version = answer["kind"].removesuffix("List"), answer["apiVersion"]
        for item in answer["items"]:
            full = self.completed({"apiVersion": version, "kind": kind, **item})
            if "kind" not in item:
                full = {key: value for key, value in full.items() if key not in ("kind", "apiVersion")}
            yield full
