"""A strategy for valid custom resources, from the schema of their CRD."""

import re
from base64 import b64encode
from datetime import UTC, datetime
from functools import cache
from typing import Any

from hypothesis import strategies as st

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import create
from kubesim.cluster.cluster import Cluster
from kubesim.testing.generate.objects import NAMES, Names, Objects
from kubesim.types import Object

ITEMS_EXTRA_MAX = 3  # of a list or map, beyond its minimum
FORMATS = {
    "byte": st.binary(max_size=12).map(lambda data: b64encode(data).decode()),
    "date-time": st.integers(0, 2**32).map(lambda seconds: datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")),
    "duration": st.integers(0, 3600).map("{}s".format),
    "uuid": st.uuids(version=4).map(str),
    "cidr": st.ip_addresses(v=4).map("{}/32".format),
}


def custom_objects(definition: Any, names: Names = NAMES, *, kind: str = "", namespace: str = "default") -> Objects:
    """Objects that the apiserver accepts for a CRD, CEL rules included, in its storage version and without status.

    Args:
        definition: The CRD, as anything that ``Cluster.apply`` takes.
        names: Draws ``metadata.name``.
        kind: Chooses among several CRDs.
        namespace: Of the objects, if the kind is namespaced.

    Raises:
        ValueError: ``definition`` is invalid, or does not hold exactly one such CRD.
    """
    cluster = Cluster(nodes=0)
    applied = [each for each in cluster.apply(definition) if each["kind"] == "CustomResourceDefinition"]
    found = [each for each in applied if kind in ("", each["spec"]["names"]["kind"])]
    if len(found) != 1:
        raise ValueError(f"definition has {len(found)} CRDs{kind and f' of kind {kind}'}; expected one, or kind= to choose")
    spec, is_namespaced = found[0]["spec"], found[0]["spec"]["scope"] == "Namespaced"
    version = next(each for each in spec["versions"] if each["storage"])
    head = {"apiVersion": f"{spec['group']}/{version['name']}", "kind": spec["names"]["kind"]}

    def is_accepted(obj: Object) -> bool:
        unplaced = {**obj, "metadata": {"name": obj["metadata"]["name"]}}
        try:
            cluster.apiserver.call(create(found[0]["metadata"]["name"], "default" if is_namespaced else "", unplaced, dryRun=True))
        except ApiError as error:
            return error.code == 409
        return True

    def build(name: str, body: Object) -> Object:
        return {**head, "metadata": {"name": name, **({"namespace": namespace} if is_namespaced else {})}, **body}

    return st.builds(build, names, _values(_body(version["schema"]["openAPIV3Schema"]))).filter(is_accepted)


def _body(schema: Object) -> Object:
    fields = {name: each for name, each in schema.get("properties", {}).items() if name not in ("apiVersion", "kind", "metadata")}
    required = [name for name in fields if name in ("spec", *schema.get("required", ()))]
    if "status" not in required:
        fields.pop("status", None)
    return {"type": "object", "properties": fields, "required": required}


def _values(schema: Object) -> st.SearchStrategy[Any]:
    """Containers are drawn here, a few entries each, since real CRDs have thousands of fields; scalars by hypothesis-jsonschema."""
    if schema.get("enum"):
        return st.sampled_from(schema["enum"])
    if schema.get("type") == "array":
        keys, is_set = schema.get("x-kubernetes-list-map-keys"), schema.get("x-kubernetes-list-type") == "set"
        identity = (lambda item: repr([item.get(key) for key in keys])) if keys else repr if is_set else None
        return st.lists(_lazily(schema["items"]), unique_by=identity, **_sizes(schema, "Items"))
    if schema.get("type") != "object":
        return _scalars(schema)
    if schema.get("x-kubernetes-embedded-resource") and not schema.get("properties"):
        return NAMES.map(lambda name: {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
    if isinstance(schema.get("additionalProperties"), dict):
        return st.dictionaries(NAMES, _lazily(schema["additionalProperties"]), **_sizes(schema, "Properties"))
    fields, required = {name: _lazily(each) for name, each in schema.get("properties", {}).items()}, schema.get("required", [])
    optional = [name for name in fields if name not in required]
    chosen = st.lists(st.sampled_from(optional), unique=True) if optional else st.just([])
    return chosen.flatmap(lambda more: st.fixed_dictionaries({name: fields.get(name, NAMES) for name in (*required, *more)}))


def _lazily(schema: Object) -> st.SearchStrategy[Any]:
    """Unlike ``st.deferred``, hypothesis does not unfold this before the first draw."""
    build = cache(lambda: _values(schema))
    return st.none().flatmap(lambda _: build())


def _sizes(schema: Object, what: str) -> dict[str, Any]:
    low = schema.get(f"min{what}", 0)
    return {"min_size": low, "max_size": min(schema.get(f"max{what}", 2**31), low + ITEMS_EXTRA_MAX)}


def _scalars(schema: Object) -> st.SearchStrategy[Any]:
    from hypothesis_jsonschema import from_schema  # the other strategies work with hypothesis alone

    if schema.get("format") in FORMATS:
        return FORMATS[schema["format"]]
    bound = 2**31 if schema.get("format") == "int32" or "type" not in schema else 2**53
    plain = {"type": ["integer", "string"], "minimum": -bound, "maximum": bound - 1, **schema}
    for side in ("Minimum", "Maximum"):
        if plain.pop(f"exclusive{side}", False):  # a flag in OpenAPI 3.0, a number in JSON Schema
            plain[f"exclusive{side}"] = plain.pop(side.lower())
    if "pattern" in plain:  # in Go, $ does not match before a final newline, and (?i) may stand anywhere
        plain["pattern"] = re.sub(r"(?<!\\)\$(?=\)*(\||$))", r"\\Z", plain["pattern"].replace("(?i)", ""))
    return from_schema(plain, codec="ascii" if plain.get("pattern", "é").isascii() else "utf-8")
