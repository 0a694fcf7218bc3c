"""Convert the schema in a CRD to the definitions that the API server publishes in its OpenAPI documents.

Upstream: apiextensions-apiserver/pkg/controller/openapi (builder, v2/conversion.go).
"""

from kubesim.api import schema
from kubesim.api.meta import without_keys
from kubesim.types import Object

REFERENCE = "#/components/schemas/"
META = "io.k8s.apimachinery.pkg.apis.meta.v1."
DESCRIBED = "io.k8s.api.core.v1.ConfigMap"  # any built-in type: its descriptions of apiVersion, kind and metadata are copied
PRESERVE_UNKNOWN = "x-kubernetes-preserve-unknown-fields"
UNSUPPORTED_V2_KEYWORDS = ("allOf", "anyOf", "oneOf", "not", "nullable", "default")


def custom_schemas(name: str, entry: Object, is_version_2: bool = False) -> Object:
    """Return the definitions of a custom resource and of its list, keyed by ``name`` and ``name + "List"``.

    ``entry`` is the discovery entry of one served version, which includes its schema. ``is_version_2`` selects OpenAPI v2.
    """
    source = _for_version_2(entry["schema"]) if is_version_2 else entry["schema"]
    object_schema = _with_standard_fields(source, entry, entry["kind"], "ObjectMeta")
    if is_version_2 and source.get(PRESERVE_UNKNOWN):  # kubectl would refuse every field that is not listed
        object_schema = {key: object_schema[key] for key in ("type", "x-kubernetes-group-version-kind")}
    list_kind = entry.get("listKind", f"{entry['kind']}List")
    items = {"description": f"List of {entry['plural']}.", "type": "array", "items": {"$ref": REFERENCE + name}}
    list_schema = {"description": f"{list_kind} is a list of {entry['kind']}", "required": ["items"], "properties": {"items": items}}
    return {name: object_schema, f"{name}List": _with_standard_fields(list_schema, entry, list_kind, "ListMeta")}


def _with_standard_fields(source: Object, entry: Object, kind: str, metadata: str) -> Object:
    """Add apiVersion, kind and metadata to a schema. ``metadata`` is "ObjectMeta" or "ListMeta"."""
    common: Object = {name: {"description": schema.description(DESCRIBED, name)} for name in ("apiVersion", "kind", "metadata")}
    common["apiVersion"]["type"] = common["kind"]["type"] = "string"
    common["metadata"]["allOf"] = [{"$ref": REFERENCE + META + metadata}]
    group_version_kinds = [{"group": entry["group"], "version": entry["version"], "kind": kind}]
    properties = (source.get("properties") or {}) | common
    return {**source, "type": "object", "properties": properties, "x-kubernetes-group-version-kind": group_version_kinds}


def _for_version_2(source: Object) -> Object:
    """Remove what OpenAPI v2 cannot express, and loosen the schema so that client-side validation rejects no valid object."""
    result = without_keys(source, *UNSUPPORTED_V2_KEYWORDS)
    if source.get("nullable") or source.get(PRESERVE_UNKNOWN) or source.get("x-kubernetes-embedded-resource"):
        return without_keys(result, "type", "items", "properties")
    for key in ("items", "additionalProperties"):
        if isinstance(source.get(key), dict):
            result[key] = _for_version_2(source[key])
    if properties := source.get("properties"):
        result["properties"] = {name: _for_version_2(each) for name, each in properties.items()}
        if required := [name for name in result.pop("required", ()) if not properties.get(name, {}).get("nullable")]:
            result["required"] = required
    return result
