"""A strategy for valid custom resources, from the schema of their CRD."""

import re
from base64 import b64encode
from datetime import UTC, datetime
from functools import cache
from typing import Any

from hypothesis import strategies as st

from kubesim.api.errors import ApiError
from kubesim.api.plain import copy
from kubesim.apiserver.requests import create
from kubesim.cluster.cluster import Cluster
from kubesim.testing.generate.objects import NAMES, Names, Objects
from kubesim.types import Object
from kubesim.workload import manifests

ITEMS_EXTRA_MAX = 3  # of a list or map, beyond its minimum
FORMATS = {
    "byte": st.binary(max_size=12).map(lambda data: b64encode(data).decode()),
    "date-time": st.integers(0, 2**32).map(lambda seconds: datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")),
    "duration": st.integers(0, 3600).map("{}s".format),
    "uuid": st.uuids(version=4).map(str),
    "cidr": st.ip_addresses(v=4).map("{}/32".format),
}
OPEN = "x-kubernetes-preserve-unknown-fields"
_PLAIN = st.one_of(NAMES, st.integers(0, 9), st.booleans())
_JSON = st.one_of(_PLAIN, st.lists(_PLAIN, max_size=ITEMS_EXTRA_MAX), st.dictionaries(NAMES, _PLAIN, max_size=ITEMS_EXTRA_MAX))


def custom_objects(definition: Any, names: Names = NAMES, *, kind: str = "", namespace: str = "default", examples: Any = ()) -> Objects:
    """Objects that the apiserver accepts for a CRD, CEL rules included, in its storage version and without status.

    Args:
        definition: The CRD, as anything that ``Cluster.apply`` takes.
        names: Draws ``metadata.name``.
        kind: Chooses among several CRDs.
        namespace: Of the objects, if the kind is namespaced.
        examples: Objects of the kind, or files with them. Where the schema leaves a part open, that part is drawn from them, with
            other numbers, flags and list entries, and with fields left out that one of them lacks. Without examples it gets made-up fields.

    Raises:
        ValueError: ``definition`` is invalid, or does not hold exactly one such CRD; or ``examples`` has no object of the kind.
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

    samples = _examples(examples, head["kind"])
    return st.builds(build, names, _values(_body(version["schema"]["openAPIV3Schema"], samples), samples)).filter(is_accepted)


def _examples(sources: Any, kind: str) -> list[Object]:
    if not sources:
        return []
    listed = sources if isinstance(sources, list | tuple) else [sources]
    read = (manifests.from_objects([each]) if isinstance(each, dict) else manifests.read(each) for each in listed)
    found = [copy(item.object) for manifest in read for item in manifest.items if item.object["kind"] == kind]
    if not found:
        raise ValueError(f"examples has no {kind}; expected objects of that kind, or files with them")
    return found


def _body(schema: Object, samples: list[Object]) -> Object:
    unlisted = dict.fromkeys([name for each in samples for name in each] or ["spec"]) if schema.get(OPEN) else {}
    fields = {name: {OPEN: True} if samples else {"type": "object", OPEN: True} for name in unlisted} | schema.get("properties", {})
    fields = {name: each for name, each in fields.items() if name not in ("apiVersion", "kind", "metadata")}
    shared = [name for name in unlisted if name != "status" and all(name in each for each in samples)]
    required = [name for name in fields if name in ("spec", *schema.get("required", ()), *shared)]
    if "status" not in required:
        fields.pop("status", None)
    return {"type": "object", "properties": fields, "required": required}


def _values(schema: Object, samples: list[Any]) -> st.SearchStrategy[Any]:
    """A strategy for a schema. Scalars come from hypothesis-jsonschema; objects and lists stay small, since CRDs can be huge."""
    if schema.get("enum"):
        return st.sampled_from(schema["enum"])
    if schema.get(OPEN) and samples and not schema.get("properties"):
        return _like(samples)
    if schema.get(OPEN) and "type" not in schema and not schema.get("properties"):
        return _JSON
    if schema.get("type") == "array":
        keys, is_set = schema.get("x-kubernetes-list-map-keys"), schema.get("x-kubernetes-list-type") == "set"
        identity = (lambda item: repr([item.get(key) for key in keys])) if keys else repr if is_set else None
        items = _lazily(schema["items"], [item for each in samples for item in each])
        return st.lists(items, unique_by=identity, **_sizes(schema, "Items"))
    if schema.get("type") != "object":
        return _scalars(schema)
    if schema.get("x-kubernetes-embedded-resource") and not schema.get("properties"):
        return NAMES.map(lambda name: {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
    if isinstance(schema.get("additionalProperties"), dict):
        values = _lazily(schema["additionalProperties"], [value for each in samples for value in each.values()])
        return st.dictionaries(NAMES, values, **_sizes(schema, "Properties"))
    if schema.get(OPEN) and not schema.get("properties") and not schema.get("required"):
        return st.dictionaries(NAMES, _JSON, **_sizes(schema, "Properties"))
    unlisted = {name: {OPEN: True} for each in samples for name in each} if schema.get(OPEN) else {}
    fields = {name: _lazily(each, _at(samples, name)) for name, each in (unlisted | schema.get("properties", {})).items()}
    required = [*dict.fromkeys([*schema.get("required", []), *(name for name in unlisted if all(name in each for each in samples))])]
    optional = [name for name in fields if name not in required]
    chosen = st.lists(st.sampled_from(optional), unique=True) if optional else st.just([])
    return chosen.flatmap(lambda more: st.fixed_dictionaries({name: fields.get(name, NAMES) for name in (*required, *more)}))


def _at(samples: list[Any], name: str) -> list[Any]:
    return [each[name] for each in samples if isinstance(each, dict) and each.get(name) is not None]


def _like(samples: list[Any]) -> st.SearchStrategy[Any]:
    """Values like the examples. Strings stay as they are: a made-up image or quantity would only test the controller's validation."""
    if all(isinstance(each, dict) for each in samples):
        fields = {name: _like(_at(samples, name)) for each in samples for name in each if _at(samples, name)}
        shared = {name: fields.pop(name) for name in list(fields) if len(_at(samples, name)) == len(samples)}
        return st.fixed_dictionaries(shared, optional=fields)
    if all(isinstance(each, list) and each for each in samples):
        return st.sampled_from(samples).flatmap(lambda items: st.integers(1, len(items)).flatmap(lambda size: _each_like(items[:size])))
    if all(isinstance(each, bool) for each in samples):
        return st.sampled_from([samples[0], not samples[0]])
    if all(isinstance(each, int) for each in samples):
        return st.sampled_from([*dict.fromkeys(each + step for step in (0, 1, -1, 2) for each in samples if each + step >= min(each, 0))])
    return st.sampled_from(samples)


def _each_like(items: list[Any]) -> st.SearchStrategy[list[Any]]:
    return st.tuples(*(_like([each]) for each in items)).map(list)


def _lazily(schema: Object, samples: list[Any]) -> st.SearchStrategy[Any]:
    """Build the strategy at its first draw. With ``st.deferred``, hypothesis would expand it earlier."""
    build = cache(lambda: _values(schema, samples))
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
