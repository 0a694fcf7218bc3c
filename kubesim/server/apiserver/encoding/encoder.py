"""Encode the API server's responses as JSON, YAML or protobuf.

kubesim stores objects without their empty fields, but Go serializes some fields even when they are empty. The encoder adds those back.

Stored objects are immutable, so their JSON is cached by UID until the next write. The cached JSON lacks apiVersion and kind, as in a list
item; they are prepended for a single object. The JSON of a spec is kept across the writes that share it.
"""

from collections.abc import Iterable
from typing import Any

import orjson

from kubesim.api.go.always import complete
from kubesim.api.kinds.contract import Kind
from kubesim.api.memo import evict_if_full
from kubesim.apiserver.decoding import CUSTOM
from kubesim.apiserver.requests import Request
from kubesim.server.apiserver.encoding import protobuf, yaml_text
from kubesim.server.apiserver.encoding.media import JSON, YAML
from kubesim.server.apiserver.encoding.schemas import SCHEMAS
from kubesim.types import Object

CACHE_ENTRIES_MAX = 200_000  # shrinks to 1
SPECS_MAX = 4096
OPTIONS = orjson.OPT_NON_STR_KEYS
SORTED_OPTIONS = OPTIONS | orjson.OPT_SORT_KEYS  # Go holds custom resources as maps, whose keys it sorts


class Encoder:
    """Encodes objects. ``kinds`` maps (apiVersion, kind) to the registered resource, whose schema is needed."""

    def __init__(self, kinds: Any) -> None:
        self._kinds = kinds
        self._json_by_uid: dict[str, tuple[Object, bytes]] = {}  # UID -> (object, its JSON)
        self._json_by_spec: dict[tuple[str, int], tuple[Object, orjson.Fragment]] = {}  # (schema, id of a spec) -> (it, its JSON)
        self._last_deleted: tuple[Object, bytes] = {}, b""  # (object, its JSON), cached because many watches may send it

    def schema_of(self, obj: Object) -> str:
        """Return the name of the schema of an object's type, or "" if it is unknown."""
        key = (obj.get("apiVersion", ""), obj.get("kind", ""))
        resource = self._kinds.get(key)
        return resource.kind.schema if resource is not None else SCHEMAS.get(key, "")

    def with_empty_fields(self, obj: Object) -> Object:
        """Return the object with the empty fields that Go always serializes added."""
        schema = self.schema_of(obj)
        return complete(obj, schema) if schema else obj

    def item_json(self, obj: Object, schema: str) -> bytes:
        """The cached JSON of a stored object as a list item, without apiVersion and kind."""
        metadata = obj["metadata"]
        uid = metadata.get("uid", "")
        cached = self._json_by_uid.get(uid)
        if cached is not None and cached[0] is obj:  # the same version of the object
            return cached[1]
        text = self._encode_item(obj, schema)
        if uid and metadata.get("resourceVersion"):
            if len(self._json_by_uid) >= CACHE_ENTRIES_MAX:
                self._json_by_uid.clear()
            self._json_by_uid[uid] = (obj, text)
        return text

    def _encode_item(self, obj: Object, schema: str) -> bytes:
        if schema.startswith(CUSTOM):  # a custom resource keeps its apiVersion and kind, even as a list item
            return orjson.dumps(obj, option=SORTED_OPTIONS)
        item = {key: value for key, value in obj.items() if key not in ("kind", "apiVersion")}
        if item.get("spec"):
            item["spec"] = self._spec_json(item["spec"], schema)
        return orjson.dumps(complete(item, schema), option=OPTIONS)

    def _spec_json(self, spec: Object, schema: str) -> orjson.Fragment:
        key = (schema, id(spec))
        if key not in self._json_by_spec:
            evict_if_full(self._json_by_spec, SPECS_MAX)
            text = orjson.dumps(complete({"spec": spec}, schema)["spec"], option=OPTIONS)
            self._json_by_spec[key] = (spec, orjson.Fragment(bytes(memoryview(text))))  # the copy lacks orjson's spare capacity
        return self._json_by_spec[key][1]

    def invalidate(self, now_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Drop the cached JSON of ``obj``. The apiserver calls this hook after every write; the other arguments are unused."""
        self._json_by_uid.pop(obj["metadata"].get("uid", ""), None)

    def stored_json(self, obj: Object, kind: Kind) -> bytes:
        return self._prepend_type(self.item_json(obj, kind.schema), kind)

    def deleted_json(self, obj: Object, kind: Kind) -> bytes:
        """The JSON of a deleted object's last state."""
        if self._last_deleted[0] is not obj:
            self._last_deleted = obj, self._prepend_type(self._encode_item(obj, kind.schema), kind)
        return self._last_deleted[1]

    def _prepend_type(self, text: bytes, kind: Kind) -> bytes:
        if kind.is_custom:
            return text
        # Splice the two fields in after the opening brace. The JSON of an empty object, "{}", needs no comma.
        head = b'{"kind":"%s","apiVersion":"%s"' % (kind.kind.encode(), kind.api_version.encode())
        return head + (b"," if len(text) > 2 else b"") + text[1:]

    def list_json(self, object_list: Object, kind: Kind) -> bytes:
        schema = kind.schema
        item_json = self.item_json
        parts = b",".join([item_json(obj, schema) for obj in object_list["items"]])
        metadata = {"continue": "", **object_list["metadata"]} if kind.is_custom else object_list["metadata"]
        head = {"kind": object_list["kind"], "apiVersion": object_list["apiVersion"], "metadata": metadata}
        # Drop the closing brace of the head, and append the items, which are already encoded.
        return orjson.dumps(head)[:-1] + b',"items":[' + parts + b"]}"

    def encode_object(self, obj: Object, media: str) -> bytes:
        """Encode any object or list in the media type ``media``, without using the cache."""
        kind = obj.get("kind", "")
        # The prefixes exclude PartialObjectMetadataList and the API... lists, such as APIGroupDiscoveryList, which are encoded as a whole.
        if kind.endswith("List") and isinstance(obj.get("items"), list) and not kind.startswith(("Partial", "API")):
            obj = {**obj, "items": list(self._completed_items(obj))}
        else:
            obj = self.with_empty_fields(obj)
        if media == JSON:
            return self.json(obj)
        if media == YAML:
            return yaml_text.dump(obj)
        return protobuf.encode(obj)

    def json(self, obj: Object) -> bytes:
        """Encode an object or list as JSON without adding fields. The keys of a custom resource are sorted."""
        is_custom = self._is_custom(obj.get("apiVersion", ""), obj.get("kind", "").removesuffix("List"))
        return orjson.dumps(obj, option=SORTED_OPTIONS if is_custom else OPTIONS)

    def _is_custom(self, api_version: str, kind: str) -> bool:
        group = api_version.rpartition("/")[0]
        if "." not in group:
            return False
        if resource := self._kinds.get((api_version, kind)):
            return bool(resource.kind.is_custom)
        return any(each.kind.is_custom and (each.kind.group, each.kind.kind) == (group, kind) for each in self._kinds.values())

    def _completed_items(self, object_list: Object) -> Iterable[Object]:
        """Yield the items of a list with their empty fields added. An item that has no apiVersion and kind stays without them."""
        kind, version = object_list["kind"].removesuffix("List"), object_list["apiVersion"]
        for item in object_list["items"]:
            full = self.with_empty_fields({"apiVersion": version, "kind": kind, **item})
            if "kind" not in item:
                full = {key: value for key, value in full.items() if key not in ("kind", "apiVersion")}
            yield full
